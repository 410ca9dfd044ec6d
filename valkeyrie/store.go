// Package meshkv is a store for github.com/kvtools/valkeyrie, the successor of libkv,
// that keeps its keys in a meshkv keyspace. Importing it registers the store under the
// name "meshkv".
//
// A strong keyspace supports every call. An eventual keyspace supports only calls that
// need no consensus: atomic operations, locks, consistent reads and KeepAlive return
// store.ErrCallNotSupported. Keys are opaque, and a directory is just a key prefix that
// ends in a slash.
package meshkv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/kvtools/valkeyrie"
	"github.com/kvtools/valkeyrie/store"

	"github.com/meshkv/meshkv/client"
)

// StoreName is the name to pass to valkeyrie.NewStore.
const StoreName = "meshkv"

func init() { // valkeyrie stores register themselves on import
	valkeyrie.Register(StoreName, func(ctx context.Context, endpoints []string, options valkeyrie.Config) (store.Store, error) {
		config, ok := options.(*Config)
		if !ok && options != nil {
			return nil, &store.InvalidConfigurationError{Store: StoreName, Config: options}
		}
		return New(ctx, endpoints, config)
	})
}

// Config configures a Store. A nil pointer and zero fields select the defaults.
type Config struct {
	// Keyspace is the keyspace to use. An eventual keyspace is created on first use. A
	// strong one must be created beforehand, with "meshkv keyspace create NAME --mode
	// strong". Default "valkeyrie".
	Keyspace string
	// Dial configures the connection, for example with the access token of a secured
	// cluster. Lazy is always set.
	Dial client.DialOptions
}

// A Store implements store.Store. Safe for concurrent use.
type Store struct {
	c        *client.Client
	ks       client.Keyspace // for the calls on keys, which create a missing keyspace as an eventual one
	strong   client.Strong   // the same keyspace, for locks, sessions and transactions
	end      context.CancelFunc
	lifetime context.Context // done after Close

	sessionsLock chan struct{}                    // protects sessions; unlike a mutex, it lets a caller give up
	sessions     map[time.Duration]client.Session // sessions for keys written with KeepAlive, by TTL
	wg           sync.WaitGroup                   // goroutines of watches, keepers and expiring locks

	keepersMu sync.Mutex         // protects keepers
	keepers   map[string]*keeper // by key
}

var _ store.Store = (*Store)(nil)

// New returns a store that uses the nodes at the given endpoints (host:port or
// https://host:port). It connects in the background.
func New(ctx context.Context, endpoints []string, config *Config) (*Store, error) {
	var cfg Config
	if config != nil {
		cfg = *config
	}
	cfg.Dial.Lazy = true
	c, err := client.Dial(ctx, strings.Join(endpoints, ","), &cfg.Dial)
	if err != nil {
		return nil, err
	}
	name := cmp.Or(cfg.Keyspace, "valkeyrie")
	ks, err := c.Keyspace(ctx, name)
	var strong client.Strong
	if err == nil {
		strong, err = c.Strong(ctx, name)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	lifetime, end := context.WithCancel(context.Background())
	return &Store{
		c: c, ks: ks, strong: strong, end: end, lifetime: lifetime,
		sessionsLock: make(chan struct{}, 1), sessions: make(map[time.Duration]client.Session), keepers: make(map[string]*keeper),
	}, nil
}

// Close closes the connection and all watches, and releases all locks and the keys
// bound to them.
func (s *Store) Close() error {
	s.keepersMu.Lock() // no keeper may start during the wait below
	s.end()
	s.keepersMu.Unlock()
	err := s.c.Close()
	s.wg.Wait()
	return err
}

// isAbsent reports whether err shows that a key does not exist. A node that cannot tell yet
// returns an error that matches both ErrJoining and ErrNotFound.
func isAbsent(err error) bool {
	return errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrJoining)
}

// storeError translates err to the errors of valkeyrie. It returns ErrKeyNotFound
// unwrapped, because callers compare it with ==. It never returns ErrNotReachable for a
// write that may have been applied, because callers would retry the write.
func storeError(err error) error {
	switch {
	case isAbsent(err):
		return store.ErrKeyNotFound
	case errors.Is(err, client.ErrNeedsStrong):
		return fmt.Errorf("%w: %w", store.ErrCallNotSupported, err)
	case errors.Is(err, client.ErrUnknownOutcome):
		return err
	case errors.Is(err, client.ErrUnavailable), errors.Is(err, client.ErrNoQuorum), errors.Is(err, client.ErrJoining),
		errors.Is(err, client.ErrDraining), errors.Is(err, client.ErrNotCaughtUp):
		return fmt.Errorf("%w: %w", store.ErrNotReachable, err)
	}
	return err
}

// pairOf converts an entry to a KVPair. LastIndex is its revision or, in an eventual
// keyspace, its modification time in Unix nanoseconds.
func pairOf(e *client.Entry) *store.KVPair {
	p := &store.KVPair{Key: e.Key, Value: e.Value, LastIndex: e.Version.Seq}
	if e.Version.Inc != 0 {
		p.LastIndex = uint64(e.Modified.UnixNano())
	}
	return p
}

// Get implements store.Store.
func (s *Store) Get(ctx context.Context, key string, o *store.ReadOptions) (*store.KVPair, error) {
	e, err := s.ks.Get(ctx, key, &client.GetOptions{Linearizable: o != nil && o.Consistent})
	if err != nil {
		return nil, storeError(err)
	}
	return pairOf(&e), nil
}

// Exists implements store.Store.
func (s *Store) Exists(ctx context.Context, key string, o *store.ReadOptions) (bool, error) {
	_, err := s.Get(ctx, key, o)
	if errors.Is(err, store.ErrKeyNotFound) {
		return false, nil
	}
	return err == nil, err
}

// prefixOf returns the key prefix of a directory. The empty directory contains all
// keys.
func prefixOf(directory string) string {
	if directory = strings.TrimSuffix(directory, "/"); directory == "" {
		return ""
	}
	return directory + "/"
}

// List implements store.Store. The result excludes the directory's own key. List
// returns store.ErrKeyNotFound if neither that key nor any key under it exists.
func (s *Store) List(ctx context.Context, directory string, o *store.ReadOptions) ([]*store.KVPair, error) {
	pairs := []*store.KVPair{}
	for e, err := range s.ks.List(ctx, prefixOf(directory), nil) {
		if err != nil {
			return nil, storeError(err)
		}
		pairs = append(pairs, pairOf(&e))
	}
	if consistent := o != nil && o.Consistent; len(pairs) > 0 && !consistent || directory == "" {
		return pairs, nil
	}
	// Check that the directory exists. For a consistent List, this Get has a second
	// purpose: it fails in an eventual keyspace, which cannot provide consistency.
	if _, err := s.Get(ctx, directory, o); err != nil && (len(pairs) == 0 || !errors.Is(err, store.ErrKeyNotFound)) {
		return nil, err
	}
	return pairs, nil
}

// Put implements store.Store. A key written with KeepAlive exists while the store is
// open, and for at most its TTL afterwards. It also expires if the store cannot reach a
// quorum for its TTL. The store then writes it again as soon as it can, unless the key has
// another value by then, or was deleted. The store can miss a delete by another client
// during the outage, or in the last TTL before it. It never repeats an AtomicPut.
func (s *Store) Put(ctx context.Context, key string, value []byte, o *store.WriteOptions) error {
	version, session, err := s.put(ctx, key, value, o, client.PutOptions{})
	if err == nil && session != nil {
		s.keep(key, value, o.TTL, session, version)
	}
	return storeError(err)
}

// put also returns the session of a key that is written with KeepAlive.
func (s *Store) put(ctx context.Context, key string, value []byte, o *store.WriteOptions, opts client.PutOptions) (version client.Version, session client.Session, err error) {
	switch {
	case o == nil:
	case o.KeepAlive && o.TTL > 0:
		if session, err = s.session(ctx, o.TTL); err != nil {
			return version, nil, err
		}
		opts.Session = session.ID()
	default:
		opts.TTL = o.TTL
	}
	version, err = s.ks.Put(ctx, key, value, &opts)
	if err == nil {
		s.supersede(key, version)
	}
	return version, session, err
}

// session returns a session with the given TTL that is kept alive until the store is
// closed.
func (s *Store) session(ctx context.Context, ttl time.Duration) (client.Session, error) {
	select {
	case s.sessionsLock <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { <-s.sessionsLock }()
	if x := s.sessions[ttl]; x != nil && !isLost(x) {
		return x, nil
	}
	x, err := s.strong.NewSession(ctx, &client.SessionOptions{TTL: ttl})
	if err != nil {
		return nil, err
	}
	s.sessions[ttl] = x
	return x, nil
}

// Delete implements store.Store.
func (s *Store) Delete(ctx context.Context, key string) error {
	if err := s.stopKeepers(ctx, func(kept string) bool { return kept == key }); err != nil {
		return err
	}
	d, err := s.ks.Delete(ctx, key, nil)
	if err == nil && !d.Deleted {
		return store.ErrKeyNotFound
	}
	return storeError(err)
}

// DeleteTree implements store.Store. It does not delete the directory's own key.
func (s *Store) DeleteTree(ctx context.Context, directory string) error {
	if err := s.stopKeepers(ctx, func(key string) bool { return strings.HasPrefix(key, prefixOf(directory)) }); err != nil {
		return err
	}
	_, err := client.DeletePrefix(ctx, s.strong, prefixOf(directory))
	return storeError(err)
}

// AtomicPut implements store.Store.
func (s *Store) AtomicPut(ctx context.Context, key string, value []byte, previous *store.KVPair, o *store.WriteOptions) (bool, *store.KVPair, error) {
	opts, changed := client.PutOptions{IfAbsent: true}, store.ErrKeyExists
	if previous != nil {
		if previous.LastIndex == 0 {
			return false, nil, store.ErrPreviousNotSpecified
		}
		opts, changed = client.PutOptions{IfVersion: client.Version{Seq: previous.LastIndex}}, store.ErrKeyModified
	}
	version, _, err := s.put(ctx, key, value, o, opts)
	switch {
	case errors.Is(err, client.ErrConflict):
		return false, nil, changed
	case err != nil:
		return false, nil, storeError(err)
	}
	return true, &store.KVPair{Key: key, Value: value, LastIndex: version.Seq}, nil
}

// AtomicDelete implements store.Store.
func (s *Store) AtomicDelete(ctx context.Context, key string, previous *store.KVPair) (bool, error) {
	if previous == nil || previous.LastIndex == 0 {
		return false, store.ErrPreviousNotSpecified
	}
	d, err := s.ks.Delete(ctx, key, &client.DeleteOptions{IfVersion: client.Version{Seq: previous.LastIndex}})
	var conflict *client.ConflictError
	switch {
	case err == nil:
		s.supersede(key, d.Version)
	case errors.As(err, &conflict) && conflict.Version.IsZero():
		return false, store.ErrKeyNotFound
	case errors.Is(err, client.ErrConflict):
		return false, store.ErrKeyModified
	}
	return err == nil, storeError(err)
}
