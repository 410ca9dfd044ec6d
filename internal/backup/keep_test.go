package backup

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestLossSinceEarlierBackup(t *testing.T) {
	const later = 1 << 32 // a revision of the next epoch
	jobs := func(group string, revision uint64) Keyspace {
		return Keyspace{Name: "jobs", Revision: revision, Source: Source{Group: group}}
	}
	serverless := Keyspace{Name: "jobs", Stale: true}
	keys, pools := Part{Count: Count{Keys: 1}}, Part{pools: position{offset: 1}}
	for name, c := range map[string]struct {
		contents     Part
		earlier, now Keyspace
		want         bool
	}{
		"unchanged":                {keys, jobs("jobs#1.1-a", later), jobs("jobs#1.1-a", later+9), false},
		"restored":                 {keys, jobs("jobs#1.0", 1), jobs("jobs#1.0", later), false},
		"created again":            {keys, jobs("jobs#1.0", 1), jobs("jobs#2.1-a", later), false},
		"recovered":                {keys, jobs("jobs#1.0", 1), jobs("jobs#1.1-a", later), true},
		"recovered twice":          {keys, jobs("jobs#1.1-a", later), jobs("jobs#1.2-a", later+9), true},
		"recovered, with pools":    {pools, jobs("jobs#1.0", 1), jobs("jobs#1.1-a", later), true},
		"recovered, without data":  {Part{}, jobs("jobs#1.0", 1), jobs("jobs#1.1-a", later), false},
		"created again in a log":   {keys, jobs("_log-1#1.0:jobs#1", 1), jobs("_log-2#1.0:jobs#2", later), false},
		"recovered with its log":   {keys, jobs("_log-1#1.0:jobs#1", 1), jobs("_log-1#1.1-a:jobs#1", later), true},
		"unchanged since 0.5":      {keys, jobs("", later), jobs("jobs#1.1-a", later+9), false},
		"recovered since 0.5":      {keys, jobs("", 1), jobs("jobs#1.1-a", later), true},
		"without a server":         {keys, jobs("jobs#1.0", 1), serverless, true},
		"still without a server":   {keys, serverless, serverless, false},
		"another keyspace, of 0.5": {keys, Keyspace{Name: "other"}, jobs("jobs#1.1-a", later), false},
	} {
		c.contents.Keyspace = c.earlier
		s := summary{strong: []Keyspace{c.now}}
		reason := s.lossSince(&File{Parts: []*Part{&c.contents}})
		if (s.mayFollowLoss() && reason != "") != c.want {
			t.Errorf("%s: got the reason %q, want one: %v", name, reason, c.want)
		}
	}
}

// An application may create its pool again before the operator restores a rebuilt cluster.
func TestLossInClusterWithoutKeys(t *testing.T) {
	keys, pools := &Part{Count: Count{Keys: 1}}, &Part{pools: position{offset: 1}}
	for name, c := range map[string]struct {
		earlier       *Part
		noPools, want bool
	}{
		"keys, and now only pools": {keys, false, true},
		"pools, and now nothing":   {pools, true, true},
		"always only pools":        {pools, false, false},
	} {
		reason := summary{noKeys: true, noPools: c.noPools}.lossSince(&File{Parts: []*Part{c.earlier}})
		if (reason != "") != c.want {
			t.Errorf("%s: got the reason %q, want one: %v", name, reason, c.want)
		}
	}
}

func TestKeepFileThatCannotBeRead(t *testing.T) {
	for contents, want := range map[string]bool{"some text that is not a backup": false, Format + "damaged": true} {
		name := filepath.Join(t.TempDir(), "nightly.backup")
		if err := os.WriteFile(name, []byte(contents), 0o600); err != nil {
			t.Fatal(err)
		}
		if reason := (summary{noKeys: true}).reasonToKeep(name); (reason != "") != want {
			t.Errorf("%q: got the reason %q, want it kept: %v", contents, reason, want)
		}
	}
}

// Two backup jobs may both examine the earlier file before one of them replaces it.
func TestKeptFileIsNeverOverwritten(t *testing.T) {
	name := filepath.Join(t.TempDir(), "nightly.backup")
	written := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, contents := range []string{Format + "first", Format + "second"} {
		if err := os.WriteFile(name, []byte(contents), 0o600); err != nil {
			t.Fatal(err)
		}
		kept, err := keepFile(name, written)
		if got, _ := os.ReadFile(kept); err != nil || string(got) != Format+"first" {
			t.Fatalf("the kept file has %q, %v; want the first contents", got, err)
		}
		if err := os.RemoveAll(name); err != nil {
			t.Fatal(err)
		}
	}
}
