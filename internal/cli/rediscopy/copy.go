// Package rediscopy copies a database between two servers that speak the Redis protocol,
// such as Redis and a meshkv agent, and reports each key that it cannot copy.
package rediscopy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/gomodule/redigo/redis"
)

const (
	// workers is the number of keys that are copied concurrently.
	workers = 32
	// scanCount is the COUNT of each SCAN.
	scanCount = 1000
)

// Options configure Copy. The zero value is usable.
type Options struct {
	Match  string // glob pattern of the keys to copy; default all
	DryRun bool   // write nothing; this cannot detect keys that the destination would reject
	// Skipped is called for each key that is not copied, one call at a time.
	Skipped func(key, reason string)
	// Note receives warnings about data outside the copied database.
	Note func(text string)
}

// A Result counts the keys of a copy.
type Result struct {
	Copied   int  `json:"copied"`
	Skipped  int  `json:"skipped"`
	Vanished int  `json:"vanished"` // expired or deleted at the source during the copy
	DryRun   bool `json:"dry_run"`
}

// A skipError is the reason why one key cannot be copied. Any other error ends the copy.
type skipError string

func (e skipError) Error() string { return string(e) }

// A copier copies keys. It is safe for concurrent use.
type copier struct {
	from, to database
	opts     Options
	toMeshkv bool

	mu     sync.Mutex // protects result, and serializes the calls of opts.Skipped
	result Result
}

// Copy copies the strings, sets and hashes of one database, with their TTLs. It replaces
// keys that exist at the destination, and keeps all others. The copy is not a snapshot.
// If Copy returns an error, the result counts the keys up to that point.
func Copy(ctx context.Context, from, to Endpoint, o Options) (Result, error) {
	c := &copier{from: open(sourceRole, from), to: open(destinationRole, to), opts: o, result: Result{DryRun: o.DryRun}}
	defer c.from.pool.Close()
	defer c.to.pool.Close()
	if err := c.inspect(ctx, from.DB, to.DB); err != nil {
		return c.result, err
	}
	for cursor := "0"; ; {
		next, keys, err := c.from.scan(ctx, "SCAN", cursor, "MATCH", cmp.Or(o.Match, "*"))
		if err != nil {
			return c.result, err
		}
		if err := c.copyKeys(ctx, keys); err != nil || next == "0" {
			if err == nil && o.Note != nil && c.result == (Result{DryRun: o.DryRun}) {
				o.Note(fmt.Sprintf("no key in database %d of the source matches %q", from.DB, cmp.Or(o.Match, "*")))
			}
			return c.result, err
		}
		cursor = next
	}
}

// inspect checks both servers, and reports the data that the copy will not cover, or may replace.
func (c *copier) inspect(ctx context.Context, sourceDB, destinationDB int) error {
	from, err := c.from.info(ctx)
	if err != nil {
		return err
	}
	to, err := c.to.info(ctx)
	if err != nil {
		return err
	}
	c.toMeshkv = strings.Contains(to, "meshkv_version:")
	if c.opts.Note == nil {
		return nil
	}
	for line := range strings.Lines(to) {
		var db, keys int
		if n, _ := fmt.Sscanf(line, "db%d:keys=%d", &db, &keys); n == 2 && db == destinationDB && keys > 0 {
			c.opts.Note(fmt.Sprintf("the destination already has keys (%d); those that the source also has are replaced", keys))
		}
	}
	for line := range strings.Lines(from) {
		var db, keys int
		if n, _ := fmt.Sscanf(line, "db%d:keys=%d", &db, &keys); n == 2 && db != sourceDB {
			c.opts.Note(fmt.Sprintf("database %d of the source also has keys (%d); copy it separately", db, keys))
		}
		if strings.HasPrefix(line, "cluster_enabled:1") {
			c.opts.Note("the source is one shard of a Redis Cluster; repeat the copy for each master")
		}
	}
	return nil
}

// copyKeys copies keys concurrently, and stops at the first error.
func (c *copier) copyKeys(ctx context.Context, keys []string) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var running sync.WaitGroup
	for w := range min(workers, len(keys)) {
		running.Go(func() {
			for i := w; i < len(keys) && ctx.Err() == nil; i += workers {
				// Finish the key even if the copy stops, so that it is not left partial.
				if err := c.record(keys[i], c.copyKey(context.WithoutCancel(ctx), keys[i])); err != nil {
					stop(err)
				}
			}
		})
	}
	running.Wait()
	return context.Cause(ctx)
}

// record counts the outcome for one key. It returns err if the copy cannot continue.
func (c *copier) record(key string, err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil:
		c.result.Copied++
	case errors.Is(err, redis.ErrNil):
		c.result.Vanished++
	case concernsKey(err):
		if c.result.Skipped++; c.opts.Skipped != nil {
			c.opts.Skipped(key, err.Error())
		}
	default:
		return err
	}
	return nil
}

// concernsKey reports whether err is specific to one key, so that others may still succeed.
func concernsKey(err error) bool {
	_, skip := errors.AsType[skipError](err)
	return skip || rejectedWith(err, "NOPERM ", "WRONGTYPE ", "ERR bad request", "ERR too large", "ERR invalid expire", "ERR a set needs", "ERR a hash needs")
}
