package offline

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/cluster/members"
	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/cloud"
	"helenus/internal/bytesize"
	"helenus/internal/codec"
	"helenus/internal/vfs"
)

// rejoinName is the file of a rejoinState in the first data directory. The dot prevents a clash with a keyspace.
const rejoinName = "node.rejoin"

var rejoinEnvelope = vfs.Envelope{Kind: "rejoin", Version: 1, MaxBytes: 64 << 10}

// rejoinState exists from the first change of a Rejoin until the new node is a member. Without it, a node that has
// lost only some of its files could start and serve the rest, and an empty one could found a second cluster.
type rejoinState struct {
	Replace string   // the host id of the member to replace, or "" to join as a further node
	Seeds   []string // members that were up
	// SetAside is the name of the subdirectories that get the old files.
	SetAside string
	// DeletesData is set if tables, commit log and hints are deleted instead, for lack of space.
	DeletesData bool
	// KeepsKey is set if the node already has a new host id and key.
	KeepsKey  bool
	IsEmptied bool
}

// ErrInterrupted means that a node must not start, because only some of its files have been discarded.
var ErrInterrupted = errors.New("an earlier --rejoin was interrupted, and has discarded only some of this node's data")

func rejoinFile(r *platform.Resources) string { return vfs.Join(r.DataDir(), rejoinName) }

// readRejoin returns the node's rejoinState, or nil if it has none.
func readRejoin(r *platform.Resources) (*rejoinState, error) {
	body, err := rejoinEnvelope.Read(r.FS, rejoinFile(r))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	var state rejoinState
	if err == nil {
		err = codec.Decode(body, &state)
	}
	if err != nil {
		return nil, fmt.Errorf("read the state of a rejoin: %w", err)
	}
	return &state, nil
}

// Configure adds to r.Config what a node needs to join after a Rejoin. It writes nothing, and uses only the FS and the
// Config of r. It fails with ErrInterrupted.
func Configure(r *platform.Resources) error {
	state, err := readRejoin(r)
	if err != nil || state == nil {
		return err
	}
	if !state.IsEmptied {
		return helenus.Misconfigured(ErrInterrupted)
	}

	r.Config.Seeds = slices.Concat(r.Config.Seeds, state.Seeds)
	if state.Replace != "" {
		r.Config.ReplaceAddress = state.Replace
	}
	return nil
}

// NoteJoined ends a Rejoin, if there is one. It is called once the node is a member.
func NoteJoined(r *platform.Resources) error {
	if _, err := r.FS.Stat(rejoinFile(r)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := r.FS.Remove(rejoinFile(r)); err != nil {
		return err
	}
	return r.FS.SyncDir(r.DataDir())
}

// seedsMax is how many members a rejoinState names.
const seedsMax = 5

// planRejoin checks that the cluster would admit the replacement, and that no acknowledged write depends on this node.
func (r *recovery) planRejoin(f *findings) plan {
	hasKey := r.cfg.Certificates == config.CertificatesManaged && f.authErr == nil
	state := &rejoinState{
		SetAside:    setAsidePrefix + r.Resources.Now().UTC().Format("20060102T150405"),
		DeletesData: !r.fitsBeside(f) && !f.mayHaveOnlyCopies(),
		KeepsKey:    hasKey && f.isNew() && f.lostFirstDir != "",
	}

	s := f.cluster()
	switch {
	case s == nil && (f.isRemoved || f.hasNoData()):
		return r.planEmptying(state)
	case f.authErr != nil:
		return refuse(
			"this node cannot ask the other members without its key; get a new one with `%s --no-start`, and "+
				"then run this command again",
			r.joinCommand("ADDRESS", f.host.String()),
		)
	case s == nil:
		return refuse("no other member responds%s; start them, or name some with --set seed_provider=ADDRESS",
			f.survey.Failures())
	case f.admissionErr != nil:
		return plan{obstacleErr: f.admissionErr}
	}

	if s.Node(f.host) != nil {
		if err := f.checkReplicas(); err != nil {
			return plan{obstacleErr: err}
		}
		state.Replace = f.host.String()
	}
	for _, peer := range members.Peers(s, f.host) {
		if _, isUp := f.standings[peer.ID]; isUp && len(state.Seeds) < seedsMax {
			state.Seeds = append(state.Seeds, peer.Addr.String())
		}
	}
	return r.planEmptying(state)
}

// fitsBeside reports whether the new node's data, with its headroom and some garbage, fits beside the old files. The
// peers' sizes count too, because an old snapshot may be much smaller than the node is now.
func (r *recovery) fitsBeside(f *findings) bool {
	bytes := f.bytes
	for _, standing := range f.standings {
		bytes = max(bytes, standing.LoadBytes)
	}

	free := map[uint64]uint64{}
	for _, dir := range r.cfg.DataDirectories {
		if u, err := r.fs.DiskUsage(dir); err == nil { // a lost directory has no space
			free[u.Volume] = u.Free
		}
	}

	// Each volume gets a part of the data, and a start must write to all of them.
	for _, freeBytes := range free {
		if float64(freeBytes) < 1.5*float64(bytes)/float64(len(free)) {
			return false
		}
	}
	return true
}

// mayHaveOnlyCopies reports whether the node has served ranges under a ring that the cluster's history lacks. The
// cluster's replicas then do not vouch for its rows.
func (f *findings) mayHaveOnlyCopies() bool {
	own := f.member.Log.State()
	s := f.cluster()
	if s == nil || f.isNew() {
		return false
	}

	isOtherHistory := f.diverged() != nil || own.Epoch.Incarnation() != s.Epoch.Incarnation()
	isRingUnknown := f.member.Log.Corruption() != nil
	return isOtherHistory && (isRingUnknown || own.CompareWith(s).RingDiffers)
}

// planEmptying returns the plan of a Rejoin whose checks have passed, now or in an earlier run.
func (r *recovery) planEmptying(state *rejoinState) plan {
	dirs := strings.Join(directories(r.cfg), ", ")
	effects := []string{"Move this node's files in " + dirs + " into subdirectories named " + setAsidePrefix + "TIME."}
	if state.DeletesData {
		effects[0] = "Delete this node's tables, snapshots, commit log and hints in " + dirs + ". Move its other files " +
			"into subdirectories named " + setAsidePrefix + "TIME."
	}

	if state.Replace == "" {
		effects = append(effects, "Start again as a new node, without any of the old data.")
	} else {
		effects = append(effects, "Replace node "+state.Replace+" with data from the other replicas, under a new host "+
			"id. The writes that only this node has, such as those at ONE, are lost.")
	}

	return plan{effects: effects, apply: func(context.Context) ([]string, error) {
		return r.stepsAfterRejoin(state), r.empty(state)
	}}
}

func (r *recovery) empty(state *rejoinState) error {
	if state.IsEmptied {
		return nil
	}
	if err := r.fs.MkdirAll(r.Resources.DataDir()); err != nil {
		return err
	}
	if err := r.writeRejoin(state); err != nil {
		return err
	}

	if err := r.discard(state); err != nil {
		return err
	}
	state.IsEmptied = true
	return r.writeRejoin(state)
}

func (r *recovery) writeRejoin(state *rejoinState) error {
	return rejoinEnvelope.Write(r.fs, rejoinFile(r.Resources), codec.Append(nil, state))
}

func (r *recovery) stepsAfterRejoin(state *rejoinState) (next []string) {
	switch {
	case r.cfg.EC2Bucket != "":
		return []string{"If the node has an EBS volume, set that volume's tag " + cloud.HostTag + " to none.",
			"Terminate this instance. Its Auto Scaling group starts the replacement."}
	case r.cfg.Certificates == config.CertificatesManaged && !state.KeepsKey:
		member := append(slices.Clone(state.Seeds), "ADDRESS")[0]
		next = append(next, "The new node needs a key. Get a TOKEN with `ctl join-token create` on a member, and run "+
			"here: "+r.joinCommand(member, state.Replace))
	case len(state.Seeds) == 0:
		next = append(next, "List members of its cluster as seeds. If it has been one of them, also set "+
			"replace_address_first_boot to its address.", startNode)
	default:
		next = append(next, startNode)
	}

	return append(next, "Once ctl status shows it as UN, you may remove the directories named "+state.SetAside+".")
}

func (r *recovery) joinCommand(member, replace string) string {
	command := "helenus-agent join " + member + " TOKEN"
	if replace != "" {
		command += " --replace " + replace
	}
	return strings.TrimSpace(command + " " + r.ConfigFile)
}

// keptPaths returns the files and directories that a Rejoin leaves in place.
func (r *recovery) keptPaths(keepsKey bool) []string {
	first := r.Resources.DataDir()
	kept := slices.Concat(r.Keep, directories(r.cfg), lockFiles(r.cfg),
		[]string{rejoinFile(r.Resources), vfs.Join(first, "audit.logs")})
	if keepsKey {
		metadata := path.Clean(r.Resources.MetadataDir())
		kept = append(kept, metadata, metadata+"_copy", path.Clean(ca.Store{DataDir: first}.Dir()))
	}
	return kept
}

// describeFiles says how much data the node has.
func (r *recovery) describeFiles(f *findings) string {
	return fmt.Sprintf("%s of files in %s.", bytesize.Format(f.bytes), strings.Join(directories(r.cfg), ", "))
}
