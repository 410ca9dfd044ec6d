package containernet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	catalogCacheFormat = 1
	// firstCopyTimeout is how long a starting resolver waits for its agent before it uses the cache.
	firstCopyTimeout = 500 * time.Millisecond
	// saveDelay is the shortest time between two updates of the resolver's files.
	saveDelay = time.Second
)

// A catalogCache lets a resolver restart while its agent is down. The catalog has the JSON of the HTTP API.
type catalogCache struct {
	Format    int                      `json:"format"`
	Instances []client.ServiceInstance `json:"instances"`
	Nodes     []client.ServiceNode     `json:"nodes"`
}

// CatalogCachePath returns the file in Resolver.CacheDir in which the resolver of h keeps its copy of the catalog.
func CatalogCachePath(dir string, h Host) string {
	return filepath.Join(dir, fmt.Sprintf("catalog.%v.json", h.TunnelAddr()))
}

// restore fills c from the agent, or else from the files of the previous run.
func (r Resolver) restore(ctx context.Context, h Host, c *catalogCopy) {
	var own storedOwnNames
	if err := readJSON(filepath.Join(r.Dir, ownNamesFile), ownNamesFormat, &own); err != nil {
		r.Logger.Warn("cannot read the names of the networks", "err", err)
	}
	c.aliases.Store(&aliasIndex{own: own.Names})
	ctx, cancel := context.WithTimeout(ctx, firstCopyTimeout)
	defer cancel()
	if result, err := r.Catalog.Instances(ctx, nil); err == nil && c.askers.awaitOwners(ctx) {
		c.replace(result)
		return
	}
	var cache catalogCache
	if err := readJSON(CatalogCachePath(r.CacheDir, h), catalogCacheFormat, &cache); err != nil {
		r.Logger.Warn("cannot read the cached catalog", "err", err)
	} else if cache.Format != 0 {
		r.Logger.Info("answering from the cached catalog until the agent responds")
		c.replace(client.ServiceResult{Instances: cache.Instances, Nodes: cache.Nodes})
	}
}

// save updates the files when c changes, and once more when ctx is done.
func (r Resolver) save(ctx context.Context, h Host, c *catalogCopy) {
	var savedCache *catalogCache
	var saved storedOwnNames
	for done, failing := false, false; !done; {
		select {
		case <-c.replaced:
		case <-c.askers.names.changed:
		case <-ctx.Done():
			done = true
		}
		cache := c.cache.Load()
		if cache == nil {
			continue
		}
		var err error
		if failing || cache != savedCache {
			savedCache, err = cache, writeJSON(CatalogCachePath(r.CacheDir, h), cache)
		}
		names := storedOwnNames{ownNamesFormat, c.aliases.Load().own, c.askers.names.contested()}
		if failing || saved.Format == 0 || !maps.Equal(names.Names, saved.Names) || !slices.Equal(names.Reservations, saved.Reservations) {
			saved, err = names, errors.Join(err, writeJSON(filepath.Join(r.Dir, ownNamesFile), names))
		}
		if err != nil && !failing {
			r.Logger.Warn("cannot save the names for the next start", "err", err)
		}
		failing = err != nil
		_ = wait.Sleep(ctx, saveDelay) // the loop checks ctx
	}
}
