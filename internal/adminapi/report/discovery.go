package report

// ScrapeLabelPrefix starts the name of each label of a ScrapeTarget. Prometheus offers such labels to relabel_configs,
// but does not add them to the series that it scrapes.
const ScrapeLabelPrefix = "__meta_helenus_"

// ScrapeTarget is a member in the format of Prometheus's HTTP service discovery.
type ScrapeTarget struct {
	Addresses []string          `json:"targets"` // one host and port
	Labels    map[string]string `json:"labels"`  // those of helenus_node_info; the version is empty if unknown
}
