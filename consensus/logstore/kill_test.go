//go:build integration

package logstore_test

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

const crashEnv = "MESHKV_LOGSTORE_CRASH_PATH"

func TestMain(m *testing.M) {
	if path := os.Getenv(crashEnv); path != "" {
		crashChild(path)
		return
	}
	os.Exit(m.Run())
}

// crashChild writes to three groups until it is killed, and prints the group and last
// index of each acknowledged append. After each append, it sets the term to the last
// index and deletes all but the last 40 entries.
func crashChild(path string) {
	s, err := logstore.Open(path, logstore.WithSegmentSize(logstore.Options{}, 32<<10))
	if err != nil {
		fmt.Println("error", err)
		return
	}
	var out sync.Mutex // serializes output lines
	var wg sync.WaitGroup
	for n := range crashGroups {
		wg.Go(func() {
			err := crashWrites(s, n, &out)
			out.Lock()
			defer out.Unlock()
			fmt.Println("error", err)
		})
	}
	wg.Wait()
}

const crashGroups = 3

func crashWrites(s *logstore.Store, n int, out *sync.Mutex) error {
	g, err := s.Group(fmt.Sprint("g", n))
	if err != nil {
		return err
	}
	last, err := g.LastIndex()
	if err != nil {
		return err
	}
	for {
		logs := entries(last+1, 1+int(last%7), "entry")
		if err := g.StoreLogs(logs); err != nil {
			return err
		}
		last += uint64(len(logs))
		out.Lock()
		fmt.Println(n, last)
		out.Unlock()
		if err := g.SetUint64([]byte("CurrentTerm"), last); err != nil {
			return err
		}
		if last > 40 {
			if err := g.DeleteRange(0, last-40); err != nil {
				return err
			}
		}
	}
}

// A process that is killed while writing loses no acknowledged writes.
func TestKilledProcess(t *testing.T) {
	path := newPath(t)
	var acked [crashGroups]uint64
	random := tier.Rand(t)
	for round := range 6 {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), crashEnv+"="+path)
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		left := random.IntN(1500)
		for lines := bufio.NewScanner(out); lines.Scan(); left-- {
			name, count, _ := strings.Cut(lines.Text(), " ")
			n, err1 := strconv.Atoi(name)
			last, err2 := strconv.ParseUint(count, 10, 64)
			if errors.Join(err1, err2) != nil {
				break // the last line may be truncated; the checks below catch real errors
			}
			acked[n] = last
			if left == 0 {
				_ = cmd.Process.Kill() // keep reading what it has already printed
			}
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		s := open(t, path, logstore.WithSegmentSize(logstore.Options{}, 32<<10))
		for n := range crashGroups {
			g := group(t, s, fmt.Sprint("g", n))
			last, err := g.LastIndex()
			if err != nil || last < acked[n] {
				t.Fatalf("round %d, group %d: got last entry %d, %v, acknowledged was %d", round, n, last, err, acked[n])
			}
			if term, err := g.GetUint64([]byte("CurrentTerm")); err != nil || term > last {
				t.Fatalf("round %d, group %d: got term %d, %v with last entry %d", round, n, term, err, last)
			}
			first, err := g.FirstIndex()
			if err != nil {
				t.Fatal(err)
			}
			for i := first; i <= last; i++ {
				var log raft.Log
				if err := g.GetLog(i, &log); i > 0 && (err != nil || string(log.Data) != fmt.Sprint("entry ", i)) {
					t.Fatalf("round %d, group %d: entry %d is %q, %v", round, n, i, log.Data, err)
				}
			}
			acked[n] = last
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if acked == [crashGroups]uint64{} {
		t.Fatal("invalid test setup: no write was acknowledged")
	}
	t.Logf("acknowledged: %v", acked)
}
