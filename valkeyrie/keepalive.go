package meshkv

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
)

const (
	// keeperTimeout limits one check of a kept key, and one attempt to write it again.
	keeperTimeout = 10 * time.Second
	// keeperDelay is the least time between two of those.
	keeperDelay = time.Second
)

// errReplaced means that another write has replaced a kept key.
var errReplaced = errors.New("the key has been replaced")

// A keeper writes a key again whenever it has expired with its session. It exits when another write
// replaces or deletes the key. It reads the key once per TTL to notice that, because a watch for each
// key would use up the watches that a node allows.
type keeper struct {
	store *Store
	key   string
	value []byte
	ttl   time.Duration
	first client.Version // of the caller's Put
	stop  context.CancelFunc
	done  chan struct{}
}

// keep starts a keeper for a key that a Put has bound to a session.
func (s *Store) keep(key string, value []byte, ttl time.Duration, session client.Session, version client.Version) {
	s.keepersMu.Lock()
	defer s.keepersMu.Unlock()
	former := s.keepers[key]
	if s.lifetime.Err() != nil || former != nil && former.first.Seq > version.Seq {
		return
	}
	if former != nil {
		former.stop()
	}
	ctx, stop := context.WithCancel(s.lifetime)
	k := &keeper{store: s, key: key, value: bytes.Clone(value), ttl: ttl, first: version, stop: stop, done: make(chan struct{})}
	s.keepers[key] = k
	s.wg.Go(func() {
		defer s.remove(k)
		if former != nil {
			<-former.done // so that a delete also waits for its last write
		}
		k.run(ctx, session, version)
	})
}

func (s *Store) remove(k *keeper) {
	k.stop()
	close(k.done)
	s.keepersMu.Lock()
	defer s.keepersMu.Unlock()
	if s.keepers[k.key] == k {
		delete(s.keepers, k.key)
	}
}

// supersede stops the keeper of a key if a later write of this store has replaced or deleted the key.
func (s *Store) supersede(key string, by client.Version) {
	s.keepersMu.Lock()
	defer s.keepersMu.Unlock()
	if k := s.keepers[key]; k != nil && k.first.Seq < by.Seq {
		k.stop()
	}
}

// stopKeepers must precede a delete, which a keeper would miss while its key is expired.
func (s *Store) stopKeepers(ctx context.Context, match func(key string) bool) error {
	var stopped []*keeper
	s.keepersMu.Lock()
	for key, k := range s.keepers {
		if match(key) {
			k.stop()
			stopped = append(stopped, k)
		}
	}
	s.keepersMu.Unlock()
	for _, k := range stopped {
		select {
		case <-k.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (k *keeper) run(ctx context.Context, session client.Session, version client.Version) {
	for {
		var err error
		select {
		case <-ctx.Done():
			return
		case <-session.Lost():
			session, version, err = k.restore(ctx, version)
		case <-time.After(max(k.ttl, keeperDelay)):
			if k.isGone(ctx, version) && !isLost(session) { // a session is lost before its keys expire
				return
			}
		}
		if err != nil {
			return
		}
	}
}

func isLost(session client.Session) bool {
	select {
	case <-session.Lost():
		return true
	default:
		return false
	}
}

// isGone reports whether the key is known to have lost a version.
func (k *keeper) isGone(ctx context.Context, version client.Version) bool {
	ctx, cancel := context.WithTimeout(ctx, keeperTimeout)
	defer cancel()
	e, err := k.store.strong.Get(ctx, k.key, &client.GetOptions{Linearizable: true})
	return isAbsent(err) || err == nil && e.Version != version
}

// restore binds the key to a new session. It tries until that succeeds, the key is replaced, or ctx is done.
func (k *keeper) restore(ctx context.Context, lost client.Version) (client.Session, client.Version, error) {
	for maybeWritten := false; ctx.Err() == nil; {
		session, version, err := k.tryRestore(ctx, lost, maybeWritten)
		if err == nil || errors.Is(err, errReplaced) {
			return session, version, err
		}
		maybeWritten = maybeWritten || errors.Is(err, client.ErrUnknownOutcome)
		select {
		case <-ctx.Done():
		case <-time.After(keeperDelay):
		}
	}
	return nil, client.Version{}, ctx.Err()
}

// tryRestore makes one attempt. maybeWritten means that the outcome of an earlier one is unknown.
func (k *keeper) tryRestore(ctx context.Context, lost client.Version, maybeWritten bool) (_ client.Session, none client.Version, _ error) {
	ctx, cancel := context.WithTimeout(ctx, keeperTimeout)
	defer cancel()
	opts := client.PutOptions{}
	switch e, err := k.store.strong.Get(ctx, k.key, &client.GetOptions{Linearizable: true}); {
	case isAbsent(err):
		opts.IfAbsent = true
	case err != nil:
		return nil, none, err
	case e.Version == lost, maybeWritten && bytes.Equal(e.Value, k.value):
		opts.IfVersion = e.Version
	default:
		return nil, none, errReplaced
	}
	session, err := k.store.session(ctx, k.ttl)
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return nil, none, err
	}
	opts.Session = session.ID()
	// A canceled write could still commit, after the delete that has stopped the keeper.
	writing, cancelWrite := context.WithTimeout(k.store.lifetime, keeperTimeout)
	defer cancelWrite()
	version, err := k.store.strong.Put(writing, k.key, k.value, &opts)
	return session, version, err
}
