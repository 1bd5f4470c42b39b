// Package durability tests on simulated clusters that data survives: backups and restores, changefeeds, full disks, and
// upgrades from released versions. It also has the long randomized runs, in which every feature meets every fault, and
// the planted faults that measure how much the tests find.
package durability
