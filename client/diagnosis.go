package client

import "time"

// A Diagnosis holds troubleshooting data about a node's machine and its connectivity.
// Unknown values are zero.
type Diagnosis struct {
	// Problems holds the fields behind each entry in Status.Warnings. It is nil if the
	// node, or a node that relayed its status, runs version 0.3 or earlier. Call
	// [Status.Problems], which also covers those versions.
	Problems []Problem `json:"-" msgpack:",omitempty"`
	// Causes holds a name for each entry in Status.Warnings, such as "disk" or
	// "member host-3". Unlike the warning's text, its name does not change while the
	// problem lasts.
	Causes []string `json:"causes"`

	Time      time.Time `json:"time,omitzero"` // current time on the node's clock
	OpenFiles int       `json:"open_files,omitempty"`
	MaxFiles  int       `json:"max_files,omitempty"`
	Memory    int64     `json:"memory_bytes,omitempty"`     // bytes of memory in use
	MaxMemory int64     `json:"max_memory_bytes,omitempty"` // memory limit in bytes; 0 if there is none
	DiskFree  int64     `json:"disk_free_bytes,omitempty"`  // free bytes on the data directory's file system
	DiskSize  int64     `json:"disk_bytes,omitempty"`
	// CertificateEnds is when the certificate of a secured node expires.
	CertificateEnds time.Time `json:"certificate_ends,omitzero"`
	// Requests counts the client requests for keys, locks and so on that the node has
	// served since it started, and RequestTime is their total duration. Watches are
	// excluded.
	Requests    uint64        `json:"requests"`
	RequestTime time.Duration `json:"-"`
	// Heard maps member names to the time since the last UDP packet from that member.
	// Members that have sent none recently are omitted.
	Heard map[string]time.Duration `json:"-"`
	// History describes the histories that the node keeps, sorted by keyspace.
	History []HistoryReach `json:"-" msgpack:",omitempty"`
}

// A HistoryReach says how far back one node's history of a keyspace goes.
type HistoryReach struct {
	Keyspace string
	Since    time.Time // the start of the history, by the node's clock
	Whole    bool      // the keyspace had no writes before Since
	Evicted  bool      // the node's size limit has made the history shorter than its period
	Gaps     int       // periods after Since whose changes are missing
	Bytes    int64     // on disk
}

// MarshalJSON encodes d in the format of the HTTP API.
func (d Diagnosis) MarshalJSON() ([]byte, error) {
	heard := make(map[string]float64, len(d.Heard))
	for name, silence := range d.Heard {
		heard[name] = silence.Seconds()
	}
	type plain Diagnosis
	d.Causes, d.Time, d.CertificateEnds = list(d.Causes), d.Time.UTC(), d.CertificateEnds.UTC()
	return marshalPlain(struct {
		plain
		RequestTime float64            `json:"request_seconds"`
		Heard       map[string]float64 `json:"heard_seconds"`
	}{plain(d), d.RequestTime.Seconds(), heard})
}
