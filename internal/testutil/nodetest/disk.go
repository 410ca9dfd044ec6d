package nodetest

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/node"
)

// DiskSize is the size in bytes of a disk whose free space is simulated.
const DiskSize = 64 << 30

// A Disk holds the data directory of a machine, in real temporary files.
//
// Its faults apply to every fsync in that directory. Otherwise an fsync does nothing,
// because the test bed does not lose unsynced writes. Package jepsen/lossyfs simulates that.
type Disk struct {
	// Dir is the data directory.
	Dir string

	machine *Machine

	mu         sync.Mutex // protects the fields below
	hung       bool
	err        error
	delay      time.Duration // of each fsync
	free, size int64         // zeros unless the free space is simulated
	changed    *sync.Cond
	unmounts   []func()
}

func newDisk(m *Machine) *Disk {
	d := &Disk{Dir: filepath.Join(m.t.TempDir(), "data"), machine: m}
	d.changed = sync.NewCond(&d.mu)
	d.Mount(filepath.Dir(d.Dir))
	m.t.Cleanup(d.unmountAll)
	return d
}

// Mount puts another directory on the disk until the test ends. Any goroutine may call it.
func (d *Disk) Mount(dir string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unmounts = append(d.unmounts, durable.Mount(dir, d.fsync, d.Space))
}

func (d *Disk) unmountAll() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, unmount := range d.unmounts {
		unmount()
	}
}

// Attach puts the files of a node with this configuration on the disk. [Machine.Start] calls it.
func (d *Disk) Attach(cfg *node.Config) {
	if cfg.DataDir != "" {
		d.Mount(cfg.DataDir)
	} else if cfg.Fsync == nil { // a server then keeps its Raft journal in a directory that it chooses
		cfg.Fsync = func(*os.File) error { return d.fsync() }
	}
}

// Hang blocks every fsync until Heal or Fail.
func (d *Disk) Hang() { d.setFault(true, nil) }

// Hung reports whether Hang is in effect. Any goroutine may call it.
func (d *Disk) Hung() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hung
}

// SetFree simulates the free space, in bytes. Writes do not reduce it, and neither Heal nor a
// crash resets it. With 0, the store's log cannot grow, and neither Raft segments nor replaced files
// can be created. Other writes, such as bbolt's, still succeed. Any goroutine may call it.
func (d *Disk) SetFree(free int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.free, d.size = free, DiskSize
}

// Space returns the simulated free and total bytes, or zeros before SetFree. Any goroutine may call it.
func (d *Disk) Space() (free, size int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.free, d.size
}

// Fail makes every fsync return err until Heal.
func (d *Disk) Fail(err error) { d.setFault(false, err) }

// Heal ends Hang and Fail.
func (d *Disk) Heal() { d.setFault(false, nil) }

func (d *Disk) setFault(hung bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hung, d.err = hung, err
	d.changed.Broadcast()
}

// SetDelay makes each fsync take the given time.
func (d *Disk) SetDelay(delay time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.delay = delay
}

func (d *Disk) fsync() error {
	d.mu.Lock()
	if delay := d.delay; delay > 0 {
		d.mu.Unlock()
		time.Sleep(delay)
		d.mu.Lock()
	}
	defer d.mu.Unlock()
	for d.hung {
		d.changed.Wait()
	}
	return d.err
}

// A Snapshot is a copy of a data directory.
type Snapshot struct {
	files []file // each directory before its contents
}

type file struct {
	path     string // relative to the data directory
	mode     fs.FileMode
	data     []byte
	modified time.Time
}

// Snapshot copies the data directory. The node may be running: the copy is taken
// while all goroutines are blocked, so it is consistent like a block device's
// snapshot.
func (d *Disk) Snapshot() Snapshot {
	d.machine.t.Helper()
	synctest.Wait()
	var s Snapshot
	if _, err := os.Stat(d.Dir); os.IsNotExist(err) {
		return s
	}
	dir := os.DirFS(d.Dir)
	d.check(fs.WalkDir(dir, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		f := file{path: path, mode: info.Mode(), modified: info.ModTime()}
		if !entry.IsDir() {
			f.data, err = fs.ReadFile(dir, path)
		}
		s.files = append(s.files, f)
		return err
	}))
	return s
}

// Files returns a copy of each file's contents, by its path relative to the data directory.
func (s Snapshot) Files() map[string][]byte {
	files := make(map[string][]byte)
	for _, f := range s.files {
		files[f.path] = bytes.Clone(f.data)
	}
	return files
}

// RollBack replaces the data directory with a snapshot, which may be of another
// disk. The node must not be running.
func (d *Disk) RollBack(s Snapshot) {
	d.machine.t.Helper()
	d.Wipe()
	for _, f := range s.files {
		if path := filepath.Join(d.Dir, f.path); f.mode.IsDir() {
			d.check(os.Mkdir(path, f.mode.Perm()))
		} else {
			d.check(os.WriteFile(path, f.data, f.mode.Perm()))
			d.check(os.Chtimes(path, time.Time{}, f.modified))
		}
	}
}

// Wipe deletes the data directory. The node must not be running.
func (d *Disk) Wipe() {
	d.machine.t.Helper()
	d.machine.requireStopped("replace the disk of")
	d.check(os.RemoveAll(d.Dir))
}

func (d *Disk) check(err error) {
	d.machine.t.Helper()
	if err != nil {
		d.machine.t.Fatalf("disk of %s: %v", d.machine.Name(), err)
	}
}
