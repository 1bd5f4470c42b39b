package memtable

const mapPopulate = 0 // macOS has no such flag
