package machine

import (
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/model/program"
)

// From FenceLevel on, a keyspace can have a fence around a prefix P; see program.FenceKey. While it
// exists, a command fails with ErrFenced if it would write to P or to the fence itself, even if
// the write would change nothing. Only a program that sets the fence may do that. Keys in P
// still expire.

// fenced reports whether span touches a fence that none of the steps sets.
func (s *state) fenced(span Span, steps []program.Step) bool {
	if s.level < FenceLevel {
		return false
	}
	fenced := false // declared only here, because it is allocated
	s.live.Ascend(program.FenceKey, func(key string, e *Entry) bool {
		prefix, isFence := program.FencedPrefix(key, e.LockIndex)
		if isFence && (span.Contains(key) || span.Contains(prefix) || strings.HasPrefix(span.Key, prefix)) {
			fenced = !slices.ContainsFunc(steps, func(s program.Step) bool { return s.SetsFence() && s.Key == key })
		}
		return strings.HasPrefix(key, program.FenceKey) && !fenced
	})
	return fenced
}

// fencesProgram reports whether a step of p touches a fence. Steps that only read count too,
// because the program's writes may depend on them.
func (s *state) fencesProgram(p *program.Program) bool {
	return slices.ContainsFunc(p.Steps, func(step program.Step) bool { return s.fenced(Span{step.Key, step.End}, p.Steps) })
}
