package meshkv

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
)

const (
	// restoreTimeout limits one attempt to write a lost key again, and restoreDelay is the pause after a failed one.
	restoreTimeout = 10 * time.Second
	restoreDelay   = time.Second
)

// errReplaced means that another write has replaced a kept key.
var errReplaced = errors.New("the key has been replaced")

// A keeper writes a key again whenever it has expired with its session. It exits when another write
// replaces or deletes the key.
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

// stopKeepers must precede a delete, which a keeper would miss while its key is expired.
func (s *Store) stopKeepers(match func(key string) bool) {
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
		<-k.done
	}
}

func (k *keeper) run(ctx context.Context, session client.Session, version client.Version) {
	for k.awaitLoss(ctx, session, version) {
		var err error
		if session, version, err = k.restore(ctx, version); err != nil {
			return
		}
	}
}

// awaitLoss returns true once the session is lost, and false if the version is replaced or deleted before that.
func (k *keeper) awaitLoss(ctx context.Context, session client.Session, version client.Version) bool {
	watching, cancel := context.WithCancel(ctx)
	replaced := make(chan bool, 1)
	go func() {
		defer close(replaced)
		replaced <- k.watch(watching, version)
	}()
	defer func() {
		cancel()
		for range replaced {
		}
	}()
	select {
	case <-ctx.Done():
	case <-session.Lost():
	case gone := <-replaced:
		if !gone { // the watch has failed, so only restore can notice another write
			select {
			case <-ctx.Done():
			case <-session.Lost():
			}
		}
	}
	select {
	case <-session.Lost(): // never later than the key's expiry
		return ctx.Err() == nil
	default:
		return false
	}
}

// watch returns true when the version is no longer current, and false if the watch fails.
func (k *keeper) watch(ctx context.Context, version client.Version) bool {
	w, err := client.WatchKey(ctx, k.store.strong, k.key, nil)
	if err != nil {
		return false
	}
	defer w.Close()
	for seen := false; ; { // the replica may not have the version yet
		e, err := w.Next(ctx)
		switch {
		case err != nil:
			return false
		case e.Type == client.EventPut && e.Entry.Version.Seq > version.Seq, e.Type == client.EventDelete && seen:
			return true
		case e.Type == client.EventPut:
			seen = e.Entry.Version == version
		}
	}
}

// restore binds the key to a new session. It tries until that succeeds, the key is replaced, or ctx is done.
func (k *keeper) restore(ctx context.Context, lost client.Version) (client.Session, client.Version, error) {
	for maybeWritten := false; ; {
		session, version, err := k.tryRestore(ctx, lost, maybeWritten)
		maybeWritten = maybeWritten || errors.Is(err, client.ErrUnknownOutcome)
		if err == nil || errors.Is(err, errReplaced) {
			return session, version, err
		}
		select {
		case <-ctx.Done():
			return nil, client.Version{}, ctx.Err()
		case <-time.After(restoreDelay):
		}
	}
}

// tryRestore makes one attempt. maybeWritten means that the outcome of an earlier one is unknown.
func (k *keeper) tryRestore(ctx context.Context, lost client.Version, maybeWritten bool) (_ client.Session, none client.Version, _ error) {
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	opts := client.PutOptions{}
	switch e, err := k.store.strong.Get(ctx, k.key, &client.GetOptions{Linearizable: true}); {
	case errors.Is(err, client.ErrNotFound):
		opts.IfAbsent = true
	case err != nil:
		return nil, none, err
	case e.Version == lost, maybeWritten && bytes.Equal(e.Value, k.value):
		opts.IfVersion = e.Version
	default:
		return nil, none, errReplaced
	}
	session, err := k.store.session(ctx, k.ttl)
	if err != nil {
		return nil, none, err
	}
	opts.Session = session.ID()
	version, err := k.store.strong.Put(ctx, k.key, k.value, &opts)
	return session, version, err
}
