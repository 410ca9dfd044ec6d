//go:build linux

// Package suite holds what the compatibility suites have in common. A suite runs in a
// network namespace that has only a loopback interface, so third-party programs cannot
// phone home, and the examples in the docs can use fixed ports. Its tests share servers,
// which run until the suite exits.
package suite

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/isolate"
)

// Options configure [Main].
type Options struct {
	// Tools maps command names to tools in the suite's go.mod. Main builds them and adds
	// them to PATH.
	Tools map[string]string
	// OptionalIsolation runs the suite even if the namespace cannot be created. Otherwise,
	// the suite is skipped.
	OptionalIsolation bool
}

// The state is global because a process runs one suite.
var (
	dir string // set by Main

	mu      sync.Mutex // protects servers
	servers []*agents.Daemon
)

// Dir returns the temporary directory for the servers' data and logs.
func Dir() string { return dir }

// Main adds meshkv to PATH, calls run in the namespace, and exits with the code that run
// returns. It prints the servers' logs if the code is not 0. See [agents.Binary] for
// which meshkv binary is used.
func Main(o Options, run func() int) {
	isolate.Main(isolate.Options{Optional: o.OptionalIsolation, Prepare: o.install}, func(temp string) int {
		dir = temp
		code := run()
		mu.Lock()
		defer mu.Unlock()
		for _, d := range servers {
			if code != 0 {
				fmt.Fprintf(os.Stderr, "--- end of %s\n%s", d.Log, d.Tail())
			}
			d.Kill()
		}
		return code
	})
}

// install builds the programs, which may need the network, and adds them to PATH.
func (o Options) install(temp string) error {
	bin := filepath.Join(temp, "bin")
	if err := os.Mkdir(bin, 0o755); err != nil {
		return err
	}
	meshkv, err := agents.Binary(context.Background(), temp)
	if err != nil {
		return err
	}
	if err := os.Symlink(meshkv, filepath.Join(bin, "meshkv")); err != nil {
		return err
	}
	for name, pkg := range o.Tools {
		path, err := agents.Output(exec.Command("go", "tool", "-n", pkg)) // builds the tool if needed
		if err != nil {
			return fmt.Errorf("build %s: %w", name, err)
		}
		if err := os.Symlink(path, filepath.Join(bin, name)); err != nil {
			return err
		}
	}
	return os.Setenv("PATH", bin+string(filepath.ListSeparator)+os.Getenv("PATH"))
}

// NewServer returns a daemon that Main kills at exit. The caller starts it. Its name
// must be unique in the suite.
func NewServer(name, binary string, args ...string) *agents.Daemon {
	d := &agents.Daemon{Name: name, Binary: binary, Args: args, Log: filepath.Join(dir, name+".log")}
	track(d)
	return d
}

// NewCluster returns a meshkv cluster that Main kills at exit. The caller starts it.
// NewCluster sets o.Binary and o.Parent.
func NewCluster(o agents.Options) (*agents.Cluster, error) {
	o.Binary, o.Parent = cmp.Or(o.Binary, "meshkv"), dir
	c, err := agents.New(context.Background(), o)
	if err != nil {
		return nil, err
	}
	for _, a := range c.Agents {
		track(&a.Daemon)
	}
	return c, nil
}

func track(d *agents.Daemon) {
	mu.Lock()
	defer mu.Unlock()
	servers = append(servers, d)
}
