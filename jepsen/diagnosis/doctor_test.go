//go:build linux && integration

package diagnosis

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/clocks"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/join"
	"github.com/meshkv/meshkv/trust/vault"
)

// A finding is one problem in the JSON output of "meshkv doctor".
type finding struct {
	Kind            string
	Nodes           []string
	Problem, Remedy string
}

// runDoctor runs "meshkv doctor" in n's network namespace, and returns its findings and
// exit code.
func runDoctor(ctx context.Context, binary string, n *lab.Node) (all []finding, code int, err error) {
	cmd := exec.CommandContext(ctx, binary, "doctor", "-o", "json", "--addr", n.API)
	var out bytes.Buffer
	cmd.Stdout = &out
	p, err := agents.Start(cmd, n.Namespace.Name)
	if err != nil {
		return nil, 0, err
	}
	code = p.State().ExitCode()
	var report struct{ Findings []finding }
	if err := json.Unmarshal(out.Bytes(), &report); err != nil {
		return nil, code, fmt.Errorf("doctor exited with code %d: %w", code, err)
	}
	return report.Findings, code, nil
}

// A fault describes an injected fault and the finding that doctor must report for it.
type fault struct {
	name         string
	nodes        []string // nodes that the finding must list; it may list more
	problem, fix []string // required substrings of the finding's Problem and Remedy
}

func (f *fault) reportedIn(all []finding) bool {
	return slices.ContainsFunc(all, func(d finding) bool {
		concerned := !slices.ContainsFunc(f.nodes, func(name string) bool { return !slices.Contains(d.Nodes, name) })
		return concerned && anyContainsAll([]string{d.Problem}, f.problem...) && anyContainsAll([]string{d.Remedy}, f.fix...)
	})
}

// awaitFindings runs doctor repeatedly until it reports all the given faults.
func awaitFindings(t *testing.T, ctx context.Context, binary string, at *lab.Node, faults []fault) {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, warningTimeout)
	defer cancel()
	var (
		last []finding
		err  error
	)
	for start := time.Now(); ; {
		all, code, eerr := runDoctor(ctx, binary, at)
		if eerr == nil {
			last = all
		}
		err = eerr
		missing := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return f.reportedIn(all) })
		if len(missing) == 0 {
			if code != 1 {
				t.Errorf("doctor exited with code %d, want 1", code)
			}
			for _, d := range all {
				t.Logf("after %v: %s %v: %s -> %s", time.Since(start).Round(time.Second), d.Kind, d.Nodes, d.Problem, d.Remedy)
			}
			return
		}
		select {
		case <-ctx.Done():
			for _, f := range missing {
				t.Errorf("doctor did not report: %s", f.name)
			}
			t.Fatalf("last findings: %+v, %v", last, err)
		case <-time.After(500 * time.Millisecond):
		}
	}
}

// Doctor reports the cause and the fix for each of eight injected faults. Seven are
// injected into one cluster, simultaneously unless one would mask another. The eighth,
// an expiring certificate, uses a separate node.
func TestDoctorNamesEightFaults(t *testing.T) {
	tier.RequireLong(t) // patching package time forces a rebuild of every dependency
	if err := lab.Probe(); errors.Is(err, netlab.ErrUnsupported) {
		t.Skip("SKIPPED, DOCTOR WAS NOT TESTED:", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	dir := t.TempDir()
	binary, err := clocks.Build(ctx, dir, "")
	must(t, err)
	c, err := lab.New(lab.Options{Kind: "mkvdoc", Nodes: 5, Servers: 3, Binary: binary, Dir: dir, Clocks: true})
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	must(t, err)
	n1, n2, n3, n4, n5 := c.Nodes[0], c.Nodes[1], c.Nodes[2], c.Nodes[3], c.Nodes[4]

	n5.Binary = filepath.Join(dir, "few-files")
	must(t, os.WriteFile(n5.Binary, []byte("#!/bin/sh\nulimit -n 256\nexec "+binary+" \"$@\"\n"), 0o755),
		os.MkdirAll(n5.Data(), 0o700), syscall.Mount("tmpfs", n5.Data(), "tmpfs", 0, "size=64m"))
	t.Cleanup(func() { syscall.Unmount(n5.Data(), syscall.MNT_DETACH) })
	must(t, c.StartAll(ctx), c.CreateStrong(ctx, "locks", 3, time.Minute))

	// Test the first two faults while the other nodes are healthy. Then n3 keeps
	// probing n1, which reveals the blocked direction, and n2 wins the name conflict.
	cut := inject(t, c, "one-way-pair", n1, n3)
	awaitFindings(t, ctx, binary, n1, []fault{
		{"a firewall that blocks one direction", []string{"n1", "n3"}, []string{"traffic from n1 does not reach n3"}, []string{"port 7950 from 10.251.0.1 to 10.251.0.3"}},
	})
	second, err := c.Namesake(n2)
	must(t, err, c.Start(second))
	duplicateName := fault{"a duplicate node name", []string{"n2"}, []string{"a second node at " + second.Mesh + " is also named n2"}, []string{"--name"}}
	awaitFindings(t, ctx, binary, n1, []fault{duplicateName})

	must(t, n4.Stop())
	n4.Args = []string{"--advertise", "10.251.99.99:7950"}
	must(t, c.Start(n4), n2.Clock.Set(clocks.Skew{By: time.Hour}))
	if err := os.WriteFile(filepath.Join(n5.Data(), "ballast"), make([]byte, 64<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("fill the disk: %v", err)
	}
	awaitFindings(t, ctx, binary, n1, []fault{
		{"a wrong clock", []string{"n2"}, []string{"clock of n2 is 1h0m0", "ahead"}, []string{"on n2", "timedatectl"}},
		{"a wrong address", []string{"n4"}, []string{"n4 advertises 10.251.99.99:7950"}, []string{"--advertise"}},
		{"a full disk", []string{"n5"}, []string{"disk of n5 has", "left"}, []string{"free space", n5.Data()}},
		{"a low limit on open files", []string{"n5"}, []string{"limited to 256 open files"}, []string{"LimitNOFILE"}},
		duplicateName,
	})
	must(t, cut.Heal(), lab.Kill(n2, n3))
	awaitFindings(t, ctx, binary, n1, []fault{
		{"no majority", []string{"n1", "n5"}, []string{"no writes to strong keyspaces (locks)", "n2 and n3"}, []string{"Start what is down"}},
	})
	t.Run("certificate", func(t *testing.T) { testCertificate(t, ctx, binary) })
}

// testCertificate checks that doctor reports a node whose certificate is 340 days old
// and that has no server to renew it.
func testCertificate(t *testing.T, ctx context.Context, binary string) {
	c, err := lab.New(lab.Options{Kind: "mkvdoc", Nodes: 1, Binary: binary, Dir: t.TempDir(), Plain: true})
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	must(t, err)
	then := time.Now().Add(-340 * 24 * time.Hour)
	clock := func() time.Time { return then }
	authority, err := trust.NewAuthority(7, then)
	must(t, err)
	identity, err := authority.Node("n1", trust.Terms{Kind: trust.Member, Addr: netip.MustParseAddr("127.0.0.1")}, then)
	must(t, err, os.MkdirAll(c.Nodes[0].Data(), 0o700))
	_, err = vault.Keep(c.Nodes[0].Data(), &join.Welcome{Identity: identity, Store: trust.NewStore(authority.Certificate())}, clock)
	must(t, err, c.Start(c.Nodes[0]))
	awaitFindings(t, ctx, binary, c.Nodes[0], []fault{
		{"an expiring certificate", []string{"n1"}, []string{"the certificate of n1 expires on " + identity.Expires.UTC().Format(time.DateOnly)}, []string{"start a server", "--join TOKEN@HOST"}},
	})
}
