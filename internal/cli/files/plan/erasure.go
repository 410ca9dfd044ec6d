package plan

import (
	"fmt"
	"slices"
)

// An Erasure tells the hosts to delete their saved copies of a path. The push that removes the path announces
// it. It also has a record of its own, which is never pruned, for the hosts that are away for long.
type Erasure struct {
	Format int    `json:"format"`
	Path   string `json:"path"`
	TimeMs int64  `json:"time_ms"` // of the push that has removed the path
}

// Encode returns the stored form of e.
func (e Erasure) Encode() []byte { return encode(e) }

// DecodeErasure parses and validates a stored record.
func DecodeErasure(data []byte) (e Erasure, err error) {
	if err := decode(data, &e); err != nil {
		return Erasure{}, err
	}
	return e, CheckPath(e.Path)
}

// Name identifies e. The ID of its push cannot, because a later erasure may change that.
func (e Erasure) Name() string { return fmt.Sprintf("%d-%.12s", e.TimeMs, Sum([]byte(e.Path))) }

// Erasure returns the erasure that p announces. Its Path is empty if there is none.
func (p Push) Erasure() Erasure { return Erasure{Format: Format, Path: p.Erased, TimeMs: p.TimeMs} }

// Includes reports whether one of the erasures is e, or a later one of the same path.
func Includes(erasures []Erasure, e Erasure) bool {
	return slices.ContainsFunc(erasures, func(other Erasure) bool { return other.Path == e.Path && other.TimeMs >= e.TimeMs })
}

// Erasures returns the stored erasures, and the others that the pushes announce.
func (h History) Erasures(stored []Erasure) []Erasure {
	all := slices.Clone(stored)
	for _, p := range h {
		if e := p.Erasure(); e.Path != "" && !slices.Contains(all, e) {
			all = append(all, e)
		}
	}
	return all
}
