package agent

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"
)

func TestRunQueueTime(t *testing.T) {
	tasks := t.TempDir()
	for thread, schedstat := range map[string]string{"1": "900 20 7\n", "2": "800 5000000000 1\n", "3": ""} {
		if err := os.Mkdir(filepath.Join(tasks, thread), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(tasks, thread, "schedstat"), []byte(schedstat), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := runQueueTime(tasks), 5*time.Second+20; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// The tuner lasts as long as its process, so the test runs in a child process. If the tuner
// never switches, the child times out.
func TestBusyProcessRegainsItsCPUs(t *testing.T) {
	const inChild = "MESHKV_TEST_TUNE_PROCS"
	if os.Getenv(inChild) == "" {
		if testing.Short() {
			t.Skip("waits for the real clock")
		}
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=2m")
		cmd.Env = []string{inChild + "=1"}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	byDefault := runtime.GOMAXPROCS(0)
	tuneProcs(os.LookupEnv)
	for runtime.GOMAXPROCS(0) != 1 {
		time.Sleep(200 * time.Millisecond)
	}
	for runtime.GOMAXPROCS(0) != byDefault { // keeps the CPU busy
	}
}
