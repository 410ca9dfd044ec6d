package problem

import (
	"reflect"
	"testing"
)

// The names and kinds in this table are those of version 0.3.
func TestWarningForms(t *testing.T) {
	for _, tt := range []struct {
		code                          Code
		subject, sentence, name, kind string
		older                         Code // the code that FromWarning finds
	}{
		{Member, "n3", "A: B", "member n3", "member", Member},
		{NotReached, "", "A: B", "not reached", "not", NotReached},
		{NoUDP, "", "A: B", "no UDP", "no", NoUDP},
		{MTU, "", "A: B", "MTU", "MTU", MTU},
		{Address, "n3", "A: B", "address of n3", "address", Address},
		{AddressLost, "", "A. B", "own address", "own", OwnAddress},
		{Seed, "a:1", "A: B", "seed a:1", "seed", Seed},
		{Majority, "s1 s2", "A. B", "majority s1 s2", "majority", Majority},
		{Majority, "", "A. B", "majority ", "majority", Majority},
		{FewServers, "", "A; B", "servers", "servers", FewServers},
		{Readmission, "", "A: B", "servers that readmit", "servers", Readmission},
		{SecondTable, "A; B", "A; B", "A; B", "warning", Warning},
		{Clock, "", "A: B", "clock", "clock", Clock},
		{DiskFull, "", "A; B", "disk", "disk_full", DiskFull},
		{Files, "", "A: B", "descriptors", "files", Files},
		{CAExpiry, "", "A: B", "authority expiry", "authority", CAExpiry},
		{CAReplacement, "", "A; B", "authority", "authority", CAReplacement},
		{Diverged, "hosts", "A; B", "keyspace hosts", "keyspace", Keyspace},
		{"future", "x", "A: B", "future x", "future", "future"},
	} {
		p := Problem{Code: tt.code, Subject: tt.subject, Cause: "A", Fix: "B"}
		if p.String() != tt.sentence || Name(p) != tt.name || Kind(p) != tt.kind {
			t.Errorf("%s: got %q, %q and %q, want %q, %q and %q", tt.code, p, Name(p), Kind(p), tt.sentence, tt.name, tt.kind)
		}
		p.Code = tt.older
		if got := FromWarning(tt.sentence, tt.name); !reflect.DeepEqual(got, p) || Kind(got) != tt.kind {
			t.Errorf("%s of an older node: got %#v, want %#v", tt.code, got, p)
		}
	}
}

func TestFromWarningFindsTheFix(t *testing.T) {
	for _, tt := range []struct{ cause, separator, fix string }{
		{"no writes to strong keyspaces (locks): the quorum is lost", ". ", "Start what is down; otherwise recover"},
		{"seed a:1: nothing listens there", ": ", "start its node, or correct --join"},
		{"keyspace hosts: differs from n1 since 12:00:00Z: lost", "; ", "'meshkv diff' shows the keys"},
		{"keyspace hosts: 3 writes came from a clock that is ahead", "", ""},
		{"and 3 more", "", ""},
	} {
		if got := FromWarning(tt.cause+tt.separator+tt.fix, ""); got.Code != Warning || got.Cause != tt.cause || got.Fix != tt.fix {
			t.Errorf("got %#v, want the cause %q and the fix %q", got, tt.cause, tt.fix)
		}
	}
}
