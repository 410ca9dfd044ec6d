// Package history decides which nodes keep the history of a keyspace on disk, hands it over to new
// keepers, and answers reads of the past. Package undolog stores the history, and
// docs/design/history.md has the design.
package history

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/strongspace"
	"github.com/meshkv/meshkv/node/internal/system"
)

// Config holds the dependencies of a [Keeper].
type Config struct {
	Name  string
	Files *Files
	// Server is true if the node can have strong keyspaces.
	Server          bool
	StrongRetention time.Duration // see node.Config.StrongHistory
	Replicas        *replicas.Set
	Strong          *strongspace.Manager
	Registry        *system.Registry
	Directory       *peers.Directory
	Forwarder       *forward.Forwarder
	CheckCapacity   func() error // fails while the disk or the memory is full
	IsRemoved       func(system.Generation) bool
	// Level returns the protocol level whose formats the node may store. It is called only
	// once the member list is known.
	Level  func() int
	Now    func() time.Time
	Logger *slog.Logger
}

// A Keeper keeps the history of the keyspaces for which this node is responsible. It is safe for
// concurrent use.
type Keeper struct {
	*Files

	cfg Config

	mu iomutex.Mutex // serializes the reviews of eventual keyspaces

	strongDue chan struct{}
	strongMu  iomutex.Mutex // serializes the reviews of strong keyspaces, and protects orphaned
	// orphaned holds the time since which a strong keyspace's log has had no replica.
	orphaned map[*undolog.Log]time.Time

	heirs heirs
	skews skews

	consulScans consulScans
}

// New returns a Keeper. It must be called before the replicas are restored.
func New(cfg Config) *Keeper {
	k := &Keeper{Files: cfg.Files, cfg: cfg, strongDue: make(chan struct{}, 1), orphaned: make(map[*undolog.Log]time.Time), heirs: newHeirs()}
	cfg.Replicas.Subscribers.OnChange(k.Review)
	return k
}

// Run writes the history until ctx is done. The replicas must have stopped changing by then.
func (k *Keeper) Run(ctx context.Context) {
	if k.store == nil {
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() { k.reviewStrong(ctx) })
	wg.Go(func() { k.inherit(ctx) })
	k.store.Run(ctx)
	wg.Wait()
	k.close()
}

// ReviewAll starts and stops keeping histories, as the keyspaces, their settings and the members
// change. It must be called periodically, and does no I/O.
func (k *Keeper) ReviewAll() {
	if k.store == nil {
		return
	}
	for _, r := range k.cfg.Replicas.All() {
		k.Review(r)
	}
	k.deleteUnused()
	if k.cfg.Server {
		wait.Notify(k.strongDue)
	}
}

// The name of a log is the ID of its keyspace and the value of the keyspace's last erasure, joined
// by "@". Each erasure changes the name, so that it also reaches a node that was down at the time.
// The ID is NAME or NAME#GENERATION; see Keeper.StrongID for a strong keyspace.
func (k *Keeper) logName(id holdings.ID) string {
	return id.String() + "@" + k.cfg.Registry.HistoryErasure(id)
}

func idOf(l *undolog.Log) holdings.ID { return parseLogName(l.Name()) }

func parseLogName(name string) holdings.ID {
	text, _, _ := strings.Cut(name, "@")
	id, _ := system.ParseID(text)
	return id
}

// Logs returns this node's logs of the keyspaces with the given name, including those that have no
// replica anymore.
func (k *Keeper) Logs(keyspace string) (logs []*undolog.Log) {
	if k.store == nil {
		return nil
	}
	for _, l := range k.store.Logs() {
		if idOf(l).Name == keyspace {
			logs = append(logs, l)
		}
	}
	return logs
}

// Keeps reports whether this node has a history of the keyspace.
func (k *Keeper) Keeps(keyspace string) bool { return len(k.Logs(keyspace)) > 0 }

// Retention returns the period of a keyspace's history. It is 0 if the history is turned off or the
// keyspace does not exist, and negative if the period has no limit.
func (k *Keeper) Retention(keyspace string) time.Duration {
	if id, ok := k.StrongID(keyspace); ok {
		return k.strongRetention(id)
	}
	settings, err := k.cfg.Replicas.Settings(context.Background(), keyspace)
	if err != nil {
		return 0
	}
	return settings.HistoryRetention()
}

// Purge deletes the files of the logs that this node has stopped keeping.
func (k *Keeper) Purge() error {
	if k.store == nil {
		return nil
	}
	k.ReviewAll()
	k.reviewStrongOnce(context.Background())
	return k.store.Purge()
}
