package logstore

import (
	"errors"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/meshkv/meshkv/internal/base/durable"
)

func TestBoltDBWritesFailWithSimulatedDisk(t *testing.T) {
	dir := t.TempDir()
	var fault error
	defer durable.Mount(dir, func() error { return fault }, nil)()
	engine := openBoltDB(dir, nil)
	defer engine.Close()
	log, err := engine.Group("group")
	if err != nil {
		t.Fatal(err)
	}
	fault = syscall.EIO
	for method, err := range map[string]error{
		"StoreLog":    log.StoreLog(&raft.Log{Index: 1}),
		"StoreLogs":   log.StoreLogs([]*raft.Log{{Index: 2}}),
		"DeleteRange": log.DeleteRange(1, 2),
		"Set":         log.Set([]byte("vote"), []byte("a")),
		"SetUint64":   log.SetUint64([]byte("term"), 1),
	} {
		if !errors.Is(err, fault) {
			t.Errorf("%s: got %v, want %v", method, err, fault)
		}
	}
}
