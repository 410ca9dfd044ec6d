//go:build integration

package storage_test

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/storage"
)

func TestMain(m *testing.M) {
	flag.Parse()
	if dir := os.Getenv("MESHKV_STORAGE_CRASH_DIR"); dir != "" {
		crashChild(dir)
		return
	}
	os.Exit(m.Run())
}

// crashChild commits overwrites until it is killed, and prints each acknowledged
// sequence number.
func crashChild(dir string) {
	s, err := storage.Open(dir, &storage.Options{CheckpointBytes: 4 << 10, CheckpointIdle: 5 * time.Millisecond})
	if err != nil {
		fmt.Println("error", err)
		return
	}
	st, err := s.Load(context.Background())
	if err != nil {
		fmt.Println("error", err)
		return
	}
	for seq := uint64(st.HLCBound) + 1; ; seq++ {
		if err := s.Commit(context.Background(), overwrite(seq)); err != nil {
			fmt.Println("error", err)
			return
		}
		fmt.Println(seq)
	}
}

// A process that is killed during a commit, a checkpoint or startup loses no
// acknowledged write.
func TestKilledProcess(t *testing.T) {
	dir := fastDir(t)
	rounds := 8
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	var acked uint64
	for round := range rounds {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), "MESHKV_STORAGE_CRASH_DIR="+dir)
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		// Kill the child after a random number of commits, during the next one.
		stop := acked + uint64(rng.IntN(300))
		lines := bufio.NewScanner(out)
		for lines.Scan() {
			n, err := strconv.ParseUint(lines.Text(), 10, 64)
			if err != nil {
				t.Fatalf("round %d: %s", round, lines.Text())
			}
			acked = n
			if n >= stop {
				_ = cmd.Process.Kill() // keep reading the output that it has already printed
			}
		}
		_ = cmd.Wait()
		st, err := loadDir(t, dir)
		if err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		got := uint64(st.HLCBound)
		if got != acked && got != acked+1 {
			t.Fatalf("round %d: got %d, acknowledged were %d", round, got, acked)
		}
		if err := checkOverwritten(st, got); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		acked = got
	}
	if _, err := os.Stat(filepath.Join(dir, "meshkv.db")); errors.Is(err, fs.ErrNotExist) {
		t.Fatal("no cells")
	}
	t.Logf("%d commits in %d rounds", acked, rounds)
}
