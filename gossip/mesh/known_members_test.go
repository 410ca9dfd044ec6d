package mesh

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
)

func TestKnownFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "members.known")
	if k, err := readKnownFile(path); err != nil || k.seeds != nil || k.members != nil {
		t.Errorf("no file: %v, %v", k, err)
	}
	want := knownFile{seeds: []string{"seed.example:7950"}, members: []formerMember{{name: "a", addr: "127.0.0.1:1"}, {name: "b", addr: "[::1]:2"}}}
	for range 2 {
		if err := durable.ReplaceFile(path, want.text()); err != nil {
			t.Fatal(err)
		}
	}
	got, err := readKnownFile(path)
	if err != nil || !slices.Equal(got.seeds, want.seeds) || !slices.Equal(got.members, want.members) {
		t.Errorf("got %v, %v", got, err)
	}
	if left, _ := filepath.Glob(path + "?*"); left != nil {
		t.Errorf("left over: %v", left)
	}
	var b bytes.Buffer
	b.WriteString("seed\nseed a\nmember x\nmember x/y 127.0.0.1:1\nmember z host:1\n\xff\x00\n" + strings.Repeat("y", 2*maxAddr) + "\n")
	for i := range 2 * maxFormer {
		fmt.Fprintf(&b, "seed s%d:1\nmember n%d 127.0.0.1:1\n", i, i)
	}
	os.WriteFile(path, b.Bytes(), 0o600)
	if got, err = readKnownFile(path); err != nil || len(got.seeds) != maxSeeds || len(got.members) != maxFormer || got.seeds[0] != "s0:1" || got.members[0].name != "n0" {
		t.Errorf("garbage: %d seeds, %d members, %v", len(got.seeds), len(got.members), err)
	}
}

func TestRosterMembersToSave(t *testing.T) {
	r := testRoster("m", 5)
	names := func(fs []formerMember) (out []string) {
		for _, f := range fs {
			out = append(out, f.name)
		}
		return out
	}
	r.updateMember(epoch, member("f", 1, StatusFailed))
	r.updateMember(epoch, member("l", 1, StatusLeft))
	r.updateMember(epoch, member("z", 1, StatusAlive))
	r.addFormer([]formerMember{{name: "old", addr: "old:1"}})
	first := r.membersToSave(nil)
	expect(t, "all except members that left", names(first), []string{"f", "old", "z"})
	for i := range 2 * maxFormer {
		r.updateMember(epoch, member(fmt.Sprintf("n%03d", i), 1, StatusAlive))
	}
	second := r.membersToSave(first)
	if got := names(second); len(got) != maxFormer || !slices.Contains(got, "z") || slices.Contains(got, "f") {
		t.Errorf("got %v", got)
	}
	r.updateMember(epoch, member("a", 1, StatusAlive))
	if third := r.membersToSave(second); !slices.Equal(second, third) {
		t.Errorf("the list changed when a member joined: %v", names(third))
	}
}

// serf reports the old address of a replaced member until the old process has failed. The
// new address must be saved even if the link closes first, as it does at shutdown.
func TestRosterSavesAddressOfNewerProcess(t *testing.T) {
	// A replacement with an empty disk can start with a lower incarnation than its predecessor.
	for _, inc := range []uint64{3, 1} {
		r := testRoster("m", 5)
		r.updateMember(epoch, member("z", 2, StatusAlive))
		moved := peer("z", inc)
		moved.addr = "new:1"
		r.linkUp(epoch, moved, false)
		r.linkDown(epoch, "z")
		r.updateMember(epoch, member("z", 2, StatusFailed))
		expect(t, "address", []string{r.membersToSave(nil)[0].addr}, []string{"new:1"})

		r.updateMember(epoch, member("z", 4, StatusAlive))
		expect(t, "address of a still newer process", []string{r.membersToSave(nil)[0].addr}, []string{"z:1"})
	}
}

// A node saves its seeds even if it stops immediately after starting.
func TestShortLivedNodeSavesSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		for range 20 {
			path := filepath.Join(t.TempDir(), "members")
			a := c.start("a", 11, func(c *Config) { c.SnapshotPath, c.IdentityPath = path, path+".id" }, "127.0.0.1:1")
			a.InitClusterID(ClusterIDOf(11))
			a.kill()
			if k, err := readKnownFile(path + knownExt); err != nil || !slices.Equal(k.seeds, []string{"127.0.0.1:1"}) {
				t.Fatalf("known %+v, %v", k, err)
			}
		}
	})
}

// A read error is tolerated. The test provokes one with a directory, which can be
// opened but not read.
func TestKnownFileReadError(t *testing.T) {
	if k, err := readKnownFile(t.TempDir()); err != nil || len(k.seeds) > 0 {
		t.Errorf("known %+v, %v", k, err)
	}
}

// A node that once had seeds finds them again when it restarts without any, and without
// a serf snapshot.
func TestSeedsAreRemembered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		path := filepath.Join(t.TempDir(), "members")
		keep := func(c *Config) { c.SnapshotPath = path }
		seed := c.start("seed", 10, nil)
		a := c.start("a", 11, keep, seed.Addr())
		waitFullMesh(waitTimeout, seed, a)
		// The file is written shortly after startup, and then every knownFileInterval.
		synctest.Sleep(2 * knownFileInterval)
		k, err := readKnownFile(path + knownExt)
		a.kill()
		if err != nil || !slices.Equal(k.seeds, []string{seed.Addr()}) || !slices.Equal(k.members, []formerMember{{name: "seed", addr: seed.Addr()}}) {
			t.Errorf("known %+v, %v", k, err)
		}
		os.Remove(path)
		addr := seed.Addr()
		seed.kill()
		os.WriteFile(path+knownExt, (knownFile{seeds: k.seeds}).text(), 0o600) // keep the seed, but no members
		a = c.start("a", 12, keep)
		seed = c.start("seed", 20, func(c *Config) { c.Bind = addr })
		waitFullMesh(waitTimeout, seed, a)
	})
}

// A member's address is saved at once. A node that crashes and returns at another address
// may have no other way to find its cluster.
func TestMemberAddressIsSavedAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		path := filepath.Join(t.TempDir(), "members")
		a := c.start("a", 10, func(c *Config) { c.SnapshotPath = path })
		time.Sleep(knownFileInterval / 5) // past the first periodic write
		for inc := range uint64(2) {
			b := c.start("b", 11+inc, nil, a.Addr()) // each start has another port
			waitFullMesh(waitTimeout, a, b)
			synctest.Wait()
			if k, err := readKnownFile(path + knownExt); err != nil || !slices.Equal(k.members, []formerMember{{name: "b", addr: b.Addr()}}) {
				t.Errorf("saved members are %+v (error: %v), want b at %s", k.members, err, b.Addr())
			}
			b.kill()
		}
	})
}
