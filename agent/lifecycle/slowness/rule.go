package slowness

import (
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
)

const (
	// ratioMin is how many times its peers' value a slow node has.
	ratioMin = 5
	// A node with more than loadRatioMax times the load of its peers is busy, and not slow.
	loadRatioMax = 2
	// Fewer bytes per second than this keep no disk busy.
	writtenFloor = 1 << 20

	// Below these values, a difference does not matter to clients.
	syncFloorMicros      = 20_000
	readFloorMicros      = 20_000
	roundTripFloorMicros = 5_000   // above the distance between the zones of a region
	stallFloorMicros     = 100_000 // above the queues of a busy node, which admission control bounds
	cpuLostFloor         = 0.2
	retransmittedFloor   = 0.01

	// witnessesMin is how many peers must find the same node the slowest. One could be at the other end of a bad link.
	witnessesMin = 2

	// A node stalls repeatedly if stallsMin stalls take stalledMin of a minute. Of long stalls only two fit into a
	// minute, so two are enough if they take longStalledMin. A single stall, as in a live migration, never is.
	stallsMin      = 3
	stalledMin     = 5 * time.Second
	longStalledMin = 30 * time.Second
)

// datacenter has the vitals of the live members of one datacenter.
type datacenter struct {
	members map[helenus.HostID]*vitals
	levels  [quantities][]float64        // the used levels of all members, sorted
	reports map[helenus.HostID][]float64 // the slowestMicros of the members that name a host, sorted
}

func newDatacenter(members map[helenus.HostID]*vitals) *datacenter {
	d := &datacenter{members: members, reports: map[helenus.HostID][]float64{}}
	for _, v := range members {
		for q, s := range v.of {
			if s.level() >= 0 {
				d.levels[q] = append(d.levels[q], s.level())
			}
		}
		if v.slowestMicros > 0 && !v.stallsRepeatedly() { // a node that stalls finds all its peers slow
			d.reports[v.slowestPeer] = append(d.reports[v.slowestPeer], v.slowestMicros)
		}
	}

	for _, values := range d.levels {
		slices.Sort(values)
	}
	for _, values := range d.reports {
		slices.Sort(values)
	}
	return d
}

// usual returns the median of a quantity among the peers of a member, or the higher one of two in the middle. It
// returns unused if no peer uses the resource.
func (d *datacenter) usual(q quantity, own *vitals) float64 {
	all := d.levels[q]
	peers, ownAt := len(all), len(all)
	if level := own.of[q].level(); level >= 0 {
		ownAt, _ = slices.BinarySearch(all, level)
		peers--
	}
	if peers == 0 {
		return unused
	}

	middle := peers / 2
	if middle >= ownAt {
		middle++
	}
	return all[middle]
}

// standsOut reports whether a member's value is high, both by itself and beside its peers' values of a quantity.
func (d *datacenter) standsOut(value float64, q quantity, own *vitals, floor float64) bool {
	usual := d.usual(q, own)
	return usual >= 0 && value >= floor && value >= ratioMin*usual
}

// isOutlier reports whether a member's sustained value stands out, and none of its loads is high enough to explain that.
func (d *datacenter) isOutlier(own *vitals, q quantity, floor float64, loads ...quantity) bool {
	explains := func(load quantity) bool {
		mean := own.of[load].mean
		return mean > loadRatioMax*d.usual(load, own) && (load != writtenBytes || mean >= writtenFloor)
	}
	return d.standsOut(own.of[q].sustained, q, own, floor) && !slices.ContainsFunc(loads, explains)
}

// witnessedMicros returns the network time to a member that witnessesMin of its peers have sustained, or unused.
func (d *datacenter) witnessedMicros(id helenus.HostID) float64 {
	reports := d.reports[id]
	if len(reports) < witnessesMin {
		return unused
	}
	return reports[len(reports)-witnessesMin]
}

// stallsRepeatedly reports whether a node has measured enough stalls of its own. That needs no comparison, so it also
// finds nodes that stall together, and leave no healthy majority to be compared with.
func (v *vitals) stallsRepeatedly() bool {
	if v.stalls.Count >= stallsMin {
		return v.stalls.Total >= stalledMin
	}
	return v.stalls.Count > 1 && v.stalls.Total >= longStalledMin
}

// stalls reports whether messages wait long for a member, although it is not busy and its network works.
func (d *datacenter) stalls(v *vitals, witnessedMicros float64) bool {
	isBusy := v.of[cpuUsed].mean > max(loadRatioMax*d.usual(cpuUsed, v), 0)
	losesPackets := v.of[retransmitted].sustained >= retransmittedFloor
	isDelayed := d.standsOut(v.of[fastestMicros].sustained, fastestMicros, v, roundTripFloorMicros)
	if isBusy || losesPackets || isDelayed {
		return false
	}
	return d.standsOut(witnessedMicros, roundTripMicros, v, stallFloorMicros)
}

// judge returns the resources in which a member is slow.
func (d *datacenter) judge(id helenus.HostID) (found []report.Slowness) {
	v := d.members[id]
	add := func(resource report.Resource, format string, args ...any) {
		found = append(found, report.Slowness{Resource: resource, Evidence: fmt.Sprintf(format, args...)})
	}

	// A node that is suspended finds all its other resources slow too.
	const lacksCPU = "it loses %.0f%% of the time to a CPU quota or the hypervisor, and its peers %.0f%%"
	ownLost, usualLost := v.of[cpuLost].level(), d.usual(cpuLost, v)
	if d.isOutlier(v, cpuLost, cpuLostFloor, cpuUsed) {
		add(report.SlowCPU, lacksCPU, 100*v.of[cpuLost].sustained, 100*usualLost)
		return found
	}
	// The mean counts too. The peers' windows may end before this node's, and they would blame its process meanwhile.
	if d.standsOut(ownLost, cpuLost, v, cpuLostFloor) {
		return nil
	}

	// The same holds for a node that stalls. A tight quota also causes stalls, before it has lasted long enough to be
	// named above.
	lost := time.Duration(v.of[cpuLost].mean * float64(windows*Window))
	if v.stallsRepeatedly() && 2*lost < v.stalls.Total {
		add(report.SlowProcess, "it stalls again and again, and did not run for %v of the last minute, in %d stalls",
			v.stalls.Total, v.stalls.Count)
		return found
	}

	// Stalls that are too short for the node to measure show in its round trips. Only its peers are believed then.
	witnessed := d.witnessedMicros(id)
	if d.stalls(v, witnessed) {
		// If a hypervisor takes time from all nodes, even a tight quota may not stand out. It still explains the stalls.
		if usualLost >= 0 && ownLost-usualLost >= cpuLostFloor {
			add(report.SlowCPU, lacksCPU, 100*ownLost, 100*usualLost)
			return found
		}
		add(report.SlowProcess, "it stalls again and again, so that its peers wait %v for it on average, and %v for "+
			"each other", duration(witnessed), duration(d.usual(roundTripMicros, v)))
		return found
	}

	if d.isOutlier(v, syncMicros, syncFloorMicros, writtenBytes) {
		add(report.SlowCommitLog, "a sync takes %v, and %v on its peers", duration(v.of[syncMicros].sustained),
			duration(d.usual(syncMicros, v)))
	}
	if d.isOutlier(v, deviceReadMicros, readFloorMicros, deviceReads, writtenBytes) {
		add(report.SlowDataDisk, "a read takes %v, and %v on its peers", duration(v.of[deviceReadMicros].sustained),
			duration(d.usual(deviceReadMicros, v)))
	}

	roundTrip := max(v.of[roundTripMicros].sustained, witnessed)
	if !d.standsOut(roundTrip, roundTripMicros, v, roundTripFloorMicros) {
		return found
	}

	// Messages also wait for a node that is busy, as with a hot partition. That neither delays the fastest of them, nor
	// makes TCP send them again.
	const symptom = "a round trip takes %v, and %v between its peers"
	own, usual := duration(roundTrip), duration(d.usual(roundTripMicros, v))
	if lost := v.of[retransmitted].sustained; lost >= retransmittedFloor {
		add(report.SlowNetwork, symptom+"; it retransmits %.1f%% of its TCP segments", own, usual, 100*lost)
	} else if d.standsOut(v.of[fastestMicros].sustained, fastestMicros, v, roundTripFloorMicros) {
		add(report.SlowNetwork, symptom, own, usual)
	}
	return found
}

func duration(micros float64) time.Duration {
	return time.Duration(micros) * time.Microsecond
}
