package client

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
)

// relay returns a status after it has passed through a node that decodes it as a T.
func relay[T any](t *testing.T, sent Status) (received Status) {
	t.Helper()
	convert := func(from, to any) {
		data, err := msgpack.Marshal(from)
		if err == nil {
			err = msgpack.Unmarshal(data, to)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	var relayed T
	convert(sent, &relayed)
	convert(relayed, &received)
	return received
}

func TestProblemsSurviveRelaying(t *testing.T) {
	type version1 struct{ Warnings []string }
	type version3 struct {
		Warnings  []string
		Diagnosis *struct{ Causes []string }
	}
	p := Problem{Code: "member", Subject: "n3", Nodes: []string{"n1", "n3"}, Cause: "no link to n3", Fix: "open the port; then wait"}
	sent := Status{Warnings: []string{p.String()}, Diagnosis: &Diagnosis{Problems: []Problem{p}, Causes: []string{"member n3"}}}
	for _, tt := range []struct {
		through string
		got     Status
		want    Problem
	}{
		{"this version", relay[Status](t, sent), p},
		{"version 0.3", relay[version3](t, sent), Problem{Code: "member", Subject: "n3", Cause: p.Cause, Fix: p.Fix}},
		{"version 0.1", relay[version1](t, sent), Problem{Code: "warning", Subject: p.String(), Cause: p.Cause, Fix: p.Fix}},
	} {
		if got := tt.got.Problems(); !reflect.DeepEqual(got, []Problem{tt.want}) {
			t.Errorf("through %s: got %#v, want %#v", tt.through, got, tt.want)
		}
	}
}

func TestProblemsInJSON(t *testing.T) {
	for want, s := range map[string]Status{
		`"warnings":[],"problems":[],`: {},
		`"warnings":["full; free space"],"problems":[{"code":"disk_full","cause":"full","fix":"free space"}],`: {
			Warnings: []string{"full; free space"}, Diagnosis: &Diagnosis{Causes: []string{"disk"}},
		},
	} {
		if got, err := json.Marshal(s); err != nil || !strings.Contains(string(got), want) {
			t.Errorf("got %s (%v), want it to contain %s", got, err, want)
		}
	}
}
