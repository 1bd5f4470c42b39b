package bucket

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path"
	"strings"
)

// URL is the location of a bucket: either a directory, or a prefix in an S3 bucket. It never contains credentials.
type URL struct {
	Dir string // the absolute path of a file URL; the other fields are then empty

	Bucket   string
	Prefix   string // empty, or ends in a slash
	Endpoint string // the http or https URL of a store other than Amazon's, or empty
	Region   string // may be empty
}

const urlForms = "use s3://BUCKET/PREFIX, optionally with ?endpoint=https://HOST&region=REGION, or file:///DIRECTORY"

// ParseURL parses s3://bucket/prefix[?endpoint=URL&region=NAME] or file:///directory. Its errors do not quote the text,
// which may contain a secret by mistake.
func ParseURL(text string) (URL, error) {
	u, err := url.Parse(text)
	var out URL
	switch {
	case strings.HasPrefix(text, "s3://") && strings.Contains(text, "@"):
		err = errors.New("it must not contain credentials; give them to each node in the usual AWS variables or files")
	case err != nil || u.Fragment != "":
		err = errors.New(urlForms)
	case u.Scheme == "file" && u.Host == "" && u.User == nil && u.RawQuery == "" && path.IsAbs(u.Path):
		out.Dir = path.Clean(u.Path)
	case u.Scheme == "s3" && u.Host != "" && u.Port() == "" && u.User == nil:
		out, err = parseS3(u)
	default:
		err = errors.New(urlForms)
	}
	if err != nil {
		return URL{}, fmt.Errorf("invalid bucket URL: %w", err)
	}
	return out, nil
}

func parseS3(u *url.URL) (URL, error) {
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return URL{}, errors.New(urlForms)
	}
	for name, values := range query {
		if (name != "endpoint" && name != "region") || len(values) > 1 {
			return URL{}, fmt.Errorf("unknown or repeated parameter %q; %s", name, urlForms)
		}
	}
	out := URL{Bucket: u.Host, Endpoint: strings.TrimRight(query.Get("endpoint"), "/"), Region: query.Get("region")}
	if prefix := strings.Trim(u.Path, "/"); prefix != "" {
		if !fs.ValidPath(prefix) || prefix == "." {
			return URL{}, errors.New(`the prefix must not have an empty, "." or ".." element`)
		}
		out.Prefix = prefix + "/"
	}
	if out.Endpoint != "" && !isEndpoint(out.Endpoint) {
		return URL{}, errors.New("the endpoint must have the form https://HOST[:PORT] or http://HOST[:PORT]")
	}
	return out, nil
}

// String returns the canonical form of the URL, which ParseURL accepts.
func (u URL) String() string {
	if u.Dir != "" {
		return (&url.URL{Scheme: "file", Path: u.Dir}).String()
	}
	query := url.Values{}
	if u.Endpoint != "" {
		query.Set("endpoint", u.Endpoint)
	}
	if u.Region != "" {
		query.Set("region", u.Region)
	}
	// Colons and slashes are legal in a query, and the endpoint is easier to read with them.
	readable := strings.NewReplacer("%3A", ":", "%2F", "/").Replace(query.Encode())
	return (&url.URL{
		Scheme:   "s3",
		Host:     u.Bucket,
		Path:     strings.TrimSuffix(u.Prefix, "/"),
		RawQuery: readable,
	}).String()
}

// isEndpoint reports whether text is an HTTP or HTTPS URL without credentials or a query.
func isEndpoint(text string) bool {
	e, err := url.Parse(text)
	if err != nil {
		return false
	}
	isHTTP := e.Scheme == "http" || e.Scheme == "https"
	return isHTTP && e.Host != "" && e.User == nil && e.RawQuery == ""
}
