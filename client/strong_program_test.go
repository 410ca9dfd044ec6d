package client

import (
	"slices"
	"testing"

	"github.com/meshkv/meshkv/internal/model/program"
)

func TestProgramScopes(t *testing.T) {
	read, write := Scope{RightRead, "ks", "k", ""}, Scope{RightWrite, "ks", "k", ""}
	for name, c := range map[string]struct {
		program program.Program
		want    []Scope
	}{
		"empty":        {program.Program{}, []Scope{{RightRead, "ks", "", ""}}},
		"guard":        {program.Program{Guards: []program.Guard{{Key: "k"}}}, []Scope{read}},
		"range":        {program.Program{Steps: []program.Step{{Op: program.OpCount, Key: "a", End: "b"}}}, []Scope{{RightRead, "ks", "a", "b"}}},
		"plain set":    {program.Program{Steps: []program.Step{{Op: program.OpSet, Key: "k", KeepSession: true}}}, []Scope{write}},
		"condition":    {program.Program{Steps: []program.Step{{Op: program.OpSet, Key: "k", If: program.IfAbsent}}}, []Scope{write, read}},
		"old value":    {program.Program{Steps: []program.Step{{Op: program.OpSet, Key: "k", Return: program.ReturnOld}}}, []Scope{write, read}},
		"skipped step": {program.Program{Steps: []program.Step{{Op: program.OpGet, Key: "k", Skip: 1}, {Op: program.OpAdd, Key: "k"}}}, []Scope{read, write, read}},
	} {
		call := Call{Op: OpStrong, Keyspace: "ks", Strong: &StrongCall{Kind: CallProgram, Program: &c.program}}
		if got := call.Scopes(); !slices.Equal(got, c.want) || call.Changes() != slices.Contains(c.want, write) {
			t.Errorf("%s: got %v and Changes() = %v, want %v", name, got, call.Changes(), c.want)
		}
	}
}
