package gossip

import (
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
)

// Key identifies one value of a node's state. Unknown keys, from later releases, are stored and passed on.
type Key uint8

// The keys. Their numbers are on the wire and are never reused.
const (
	KeyStatus Key = iota + 1
	KeyLoad
	KeySchema
	KeyDatacenter
	KeyRack
	KeyRelease
	KeyRPCReady
	KeyNative
	KeyHostID
	KeyEpoch
	KeySeverity
	KeyAddress
	KeyTrouble
	KeyDiskUsage
	KeyApplied
	KeyNotice
	KeyImpaired
	KeyDiskFill
	KeyVitals
	KeyVersion
	KeyAdmin
	KeyMetrics
)

// String returns the name that nodetool gossipinfo prints.
func (k Key) String() string {
	names := [...]string{
		KeyStatus:     "STATUS_WITH_PORT",
		KeyLoad:       "LOAD",
		KeySchema:     "SCHEMA",
		KeyDatacenter: "DC",
		KeyRack:       "RACK",
		KeyRelease:    "RELEASE_VERSION",
		KeyRPCReady:   "RPC_READY",
		KeyNative:     "NATIVE_ADDRESS_AND_PORT",
		KeyHostID:     "HOST_ID",
		KeyEpoch:      "EPOCH",
		KeySeverity:   "SEVERITY",
		KeyAddress:    "INTERNAL_ADDRESS_AND_PORT",
		KeyTrouble:    "TROUBLE",
		KeyDiskUsage:  "DISK_USAGE",
		KeyApplied:    "APPLIED_EPOCH",
		KeyNotice:     "NOTICE",
		KeyImpaired:   "IMPAIRED",
		KeyDiskFill:   "DISK_FILL",
		KeyVitals:     "VITALS",
		KeyVersion:    "HELENUS_VERSION",
		KeyAdmin:      "ADMIN_ADDRESS_AND_PORT",
		KeyMetrics:    "METRICS_ADDRESS_AND_PORT",
	}
	if k == 0 || int(k) >= len(names) {
		return fmt.Sprintf("KEY_%d", uint8(k))
	}
	return names[k]
}

// StatusShutdown is the status of a node that is shutting down gracefully.
const StatusShutdown = "shutdown,true"

// DiskUsage says how full a node's disk is, relative to the thresholds of the disk usage guardrail.
type DiskUsage string

// The texts are Cassandra's.
const (
	DiskUnmeasured DiskUsage = "NOT_AVAILABLE" // the guardrail has been disabled
	DiskSpacious   DiskUsage = "SPACIOUS"
	DiskStuffed    DiskUsage = "STUFFED" // writes get a warning
	DiskFull       DiskUsage = "FULL"    // writes are refused
)

// DiskFill says how full the volumes of a node's data directories are.
type DiskFill struct {
	UsedPercent   int
	NeededPercent int // valid only if Measured is set
	Measured      bool
}

func (f *DiskFill) text() string {
	if !f.Measured {
		return strconv.Itoa(f.UsedPercent)
	}
	return fmt.Sprintf("%d,%d", f.UsedPercent, f.NeededPercent)
}

// LocalState is the state that a node announces about itself. Except for RPCReady, LoadBytes and Severity, a zero field
// leaves the previous value unchanged.
type LocalState struct {
	Status     string // as in Cassandra: "NORMAL,<first token>"
	LoadBytes  int64
	Schema     [16]byte // the schema version
	Datacenter helenus.Datacenter
	Rack       helenus.Rack
	Release    string
	RPCReady   bool             // it serves CQL clients
	Native     helenus.Endpoint // its CQL address
	Severity   float64          // how busy its disks are
	Trouble    string           // a problem with its disks, or NoTrouble
	Impaired   bool             // Trouble keeps it from working as a replica; announced only with Trouble
	DiskUsage  DiskUsage
	Applied    meta.Epoch // the metadata that its store has applied
	Notice     string     // advice for operators that is no reason to avoid the node, or NoTrouble
	DiskFill   *DiskFill
	Vitals     string // see package slowness
	Version    string // of Helenus, whereas Release is the Cassandra release that it imitates
	Admin      string // the host and port on which its admin API listens
	Metrics    string // likewise for its metrics port, if it has one
}

// texts returns the non-empty fields as gossip values, sorted by key.
func (s *LocalState) texts() []value {
	list := []value{{key: KeyStatus, text: s.Status},
		{key: KeyLoad, text: strconv.FormatFloat(float64(s.LoadBytes), 'f', 1, 64)}}
	if s.Schema != ([16]byte{}) {
		list = append(list, value{key: KeySchema, text: helenus.HostID(s.Schema).String()})
	}
	list = append(list, value{key: KeyDatacenter, text: string(s.Datacenter)},
		value{key: KeyRack, text: string(s.Rack)},
		value{key: KeyRelease, text: s.Release}, value{key: KeyRPCReady, text: strconv.FormatBool(s.RPCReady)})
	if s.Native.IsValid() {
		list = append(list, value{key: KeyNative, text: s.Native.String()})
	}
	list = append(list, value{key: KeySeverity, text: strconv.FormatFloat(s.Severity, 'f', -1, 64)},
		value{key: KeyTrouble, text: s.Trouble},
		value{key: KeyDiskUsage, text: string(s.DiskUsage)})
	if s.Applied != 0 {
		list = append(list, value{key: KeyApplied, text: strconv.FormatUint(uint64(s.Applied), 10)})
	}
	list = append(list, value{key: KeyNotice, text: s.Notice})
	if s.Trouble != "" {
		list = append(list, value{key: KeyImpaired, text: strconv.FormatBool(s.Impaired)})
	}
	if s.DiskFill != nil {
		list = append(list, value{key: KeyDiskFill, text: s.DiskFill.text()})
	}
	list = append(list, value{key: KeyVitals, text: s.Vitals}, value{key: KeyVersion, text: s.Version},
		value{key: KeyAdmin, text: s.Admin}, value{key: KeyMetrics, text: s.Metrics})
	return slices.DeleteFunc(list, func(v value) bool { return v.text == "" })
}

// Liveness is the failure detector's verdict on a node.
type Liveness uint8

// The verdicts.
const (
	Unknown Liveness = iota // no heartbeat has arrived since this node started
	Up
	Down
)

func (l Liveness) String() string { return [...]string{"unknown", "up", "down"}[l] }

// Endpoint is an immutable snapshot of one node's gossip state.
type Endpoint struct {
	Target     wire.Target
	Liveness   Liveness
	Reason     string // why it is down
	Generation int64  // its start time in seconds since 1970; zero if unknown
	values     []value
}

// Alive reports whether the node is up.
func (e *Endpoint) Alive() bool { return e.Liveness == Up }

// Text returns the value of a key, or "" if the node has not announced it.
func (e *Endpoint) Text(k Key) string { return textOf(e.values, k) }

// RPCReady reports whether the node serves CQL clients.
func (e *Endpoint) RPCReady() bool { return e.Text(KeyRPCReady) == "true" }

// NoTrouble is the Trouble value that a node announces once it has recovered. An empty string would not do, because
// empty fields of LocalState leave the previous value unchanged.
const NoTrouble = "none"

// Trouble returns what is wrong with its disks, or "".
func (e *Endpoint) Trouble() string { return e.problem(KeyTrouble) }

// Impaired reports whether its Trouble keeps it from working as a replica.
func (e *Endpoint) Impaired() bool { return e.Text(KeyImpaired) == "true" }

// Notice returns its advice for operators, or "".
func (e *Endpoint) Notice() string { return e.problem(KeyNotice) }

func (e *Endpoint) problem(key Key) string {
	if text := e.Text(key); text != NoTrouble {
		return text
	}
	return ""
}

// Native returns the node's CQL address, or the zero address if it has not announced one.
func (e *Endpoint) Native() helenus.Endpoint {
	a, _ := netip.ParseAddrPort(e.Text(KeyNative))
	return a
}

// Broadcast returns the node's address for other nodes, or the zero address if it has not announced one.
func (e *Endpoint) Broadcast() helenus.Endpoint { return addressOf(e.values) }

// addressOf returns the announced internode address, or the zero address.
func addressOf(values []value) helenus.Endpoint {
	a, _ := netip.ParseAddrPort(textOf(values, KeyAddress))
	return a
}

// LoadBytes returns the size of the node's data, and false if it has not announced it.
func (e *Endpoint) LoadBytes() (int64, bool) {
	f, err := strconv.ParseFloat(e.Text(KeyLoad), 64)
	if err != nil || !(f >= 0 && f < 1<<62) {
		return 0, false
	}
	return int64(f), true
}

// DiskFill returns how full the node's disks are, and false if it has not announced that.
func (e *Endpoint) DiskFill() (DiskFill, bool) {
	usedText, neededText, _ := strings.Cut(e.Text(KeyDiskFill), ",")
	used, err := strconv.Atoi(usedText)
	if err != nil {
		return DiskFill{}, false
	}

	needed, err := strconv.Atoi(neededText)
	return DiskFill{UsedPercent: used, NeededPercent: needed, Measured: err == nil}, true
}

// Schema returns the node's schema version, or zero.
func (e *Endpoint) Schema() (version [16]byte) {
	b, err := hex.DecodeString(strings.ReplaceAll(e.Text(KeySchema), "-", ""))
	if err != nil || len(b) != len(version) {
		return version
	}
	return [16]byte(b)
}

// Epoch returns the epoch of the node's metadata, or zero.
func (e *Endpoint) Epoch() meta.Epoch { return epochOf(e.values) }

// AppliedEpoch returns the epoch of the metadata that the node's store has applied, or zero.
func (e *Endpoint) AppliedEpoch() meta.Epoch {
	n, err := strconv.ParseUint(e.Text(KeyApplied), 10, 64)
	if err != nil {
		return 0
	}
	return meta.Epoch(n)
}

func epochOf(values []value) meta.Epoch {
	n, _ := strconv.ParseUint(textOf(values, KeyEpoch), 10, 64)
	return meta.Epoch(n)
}

func textOf(values []value, k Key) string {
	if i, ok := find(values, k); ok {
		return values[i].text
	}
	return ""
}

func find(values []value, k Key) (int, bool) {
	return slices.BinarySearchFunc(values, k, func(v value, k Key) int { return int(v.key) - int(k) })
}

// Snapshot is an immutable snapshot of the gossip state of all members.
type Snapshot struct {
	byID      map[helenus.HostID]*Endpoint
	fullDisks map[helenus.HostID]bool
}

// FullDisks returns the nodes whose disk usage exceeds a threshold. The value is true for DiskFull and false for
// DiskStuffed. The caller must not modify the map.
func (s *Snapshot) FullDisks() map[helenus.HostID]bool { return s.fullDisks }

// Alive reports whether a node is up. This node always is.
func (s *Snapshot) Alive(id helenus.HostID) bool {
	e := s.byID[id]
	return e != nil && e.Liveness == Up
}

// Endpoint returns a node's state, or nil if it is not a member.
func (s *Snapshot) Endpoint(id helenus.HostID) *Endpoint { return s.byID[id] }

// Len returns the number of members, including this node.
func (s *Snapshot) Len() int { return len(s.byID) }
