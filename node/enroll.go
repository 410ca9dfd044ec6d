package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/node/internal/security"
	"github.com/meshkv/meshkv/storage"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

// membersFile is the mesh's SnapshotPath in the data directory.
const membersFile = "members"

// An Enrollment describes the certificate in a data directory.
type Enrollment struct {
	Name      string // of the node
	ClusterID string
	Server    bool
	New       bool   // false if the directory already had the certificate
	Archive   string // the directory to which the data of a node that had left was moved, if any
}

// Enroll stores a certificate in cfg.DataDir as [Start] would, but starts no node. A later
// Start on that directory needs neither the join token nor [Config.Init].
//
// Unlike Start, Enroll accepts Init together with [Config.Authority]. The node then
// becomes the first server of a new cluster that has this CA.
//
// A node that has left its cluster (see [Node.Leave]), and has not started since, starts over if
// the join token is for another cluster, or is not for servers although the node was one. Once it
// has the new certificate, the contents of DataDir move to [Enrollment.Archive].
//
// Enroll can be repeated, even while the node runs. It returns an error that matches
// [client.ErrConflict] if the running node would need another certificate.
func Enroll(ctx context.Context, cfg Config) (Enrollment, error) {
	e, err := enroll(ctx, cfg)
	return e, setting.ForGo(err)
}

func enroll(ctx context.Context, cfg Config) (Enrollment, error) {
	if cfg.inMemory() {
		return Enrollment{}, setting.Errorf("%w: a node that keeps its data in memory cannot store a certificate; set %s, and the durability async or fsync", ErrConfig, setting.DataDir)
	}
	first := cfg.Init && cfg.Authority != ""
	cfg.Init = cfg.Init && !first
	cfg, err := cfg.withTransport()
	if err != nil {
		return Enrollment{}, err
	}
	archive, err := resumeArchive(cfg.DataDir, cfg.now())
	if err != nil {
		return Enrollment{}, fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	if awaitExit(ctx, cfg.DataDir); hasLeft(cfg.DataDir) {
		cfg.archive = func() (err error) {
			archive, err = archiveDataDir(cfg.DataDir, cfg.now())
			return err
		}
	}
	cfg, plan, err := cfg.planSecurity(ctx)
	if err != nil {
		return Enrollment{}, err
	}
	if plan.Method == security.MethodNone {
		return Enrollment{}, setting.Errorf("%w: create a cluster with %s, or join one with %s", ErrConfig, setting.Init, setting.JoinToken)
	}
	if cfg, err = cfg.withDefaults(); err != nil {
		return Enrollment{}, err
	}
	lock, err := lockDataDir(cfg.DataDir)
	switch {
	case errors.Is(err, storage.ErrLocked) && plan.Method == security.MethodStored:
		return enrollmentOf(plan.Stored(), false), nil
	case errors.Is(err, storage.ErrLocked):
		return Enrollment{}, fmt.Errorf("%w: a running node uses %s, and must be stopped to get a new certificate", client.ErrConflict, cfg.DataDir)
	case err != nil:
		return Enrollment{}, fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	defer lock.Close()

	opts := cfg.securityOptions()
	opts.First, opts.MustEnroll = first, true
	m, err := cfg.openSecurity(ctx, plan, opts)
	if err != nil {
		return Enrollment{}, err
	}
	defer m.Close()
	if len(cfg.Join) > 0 {
		if err := mesh.SaveSeeds(filepath.Join(cfg.DataDir, membersFile), cfg.Join); err != nil {
			return Enrollment{}, fmt.Errorf("%w: %w", ErrDataDir, err)
		}
	}
	e := enrollmentOf(m.Vault(), plan.Method != security.MethodStored)
	e.Archive = archive
	return e, nil
}

func enrollmentOf(v *vault.Vault, isNew bool) Enrollment {
	id := v.ID()
	return Enrollment{Name: id.Name, ClusterID: id.Cluster.String(), Server: id.Kind == trust.Server, New: isNew}
}

// lockDataDir creates dir if needed, and acquires the lock that a running node holds.
// Closing the file releases the lock.
func lockDataDir(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := storage.Lock(lock, dir); err != nil {
		lock.Close()
		return nil, err
	}
	return lock, nil
}

// enrollmentSeeds returns the addresses through which the node enrolled, if it has not
// reached its cluster since. Such a node must start like one that was given these
// addresses, because it would otherwise take itself for a cluster of one.
func (c Config) enrollmentSeeds(plan *security.Plan) ([]string, error) {
	if plan.Method != security.MethodStored || plan.Stored().First() || c.Authority != "" || len(c.BootstrapServers) > 0 || c.DataDir == "" {
		return nil, nil
	}
	_, hadPeers, _ := mesh.ReadClusterID(filepath.Join(c.DataDir, identityFile)) // the mesh reports a damaged file, and replaces it
	if hadPeers {
		return nil, nil
	}
	return mesh.SavedSeeds(filepath.Join(c.DataDir, membersFile))
}
