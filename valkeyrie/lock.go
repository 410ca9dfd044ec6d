package meshkv

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/kvtools/valkeyrie/store"

	"github.com/meshkv/meshkv/client"
)

// defaultLockTTL is how long a lock stays held after its holder dies.
const defaultLockTTL = 15 * time.Second

// A locker implements store.Locker. Each acquisition uses its own session.
type locker struct {
	s   *Store
	key string
	o   store.LockOptions

	mu   sync.Mutex  // protects held
	held client.Held // nil while unlocked
}

// NewLock implements store.Store. While the lock is held, its value is also stored as
// an ordinary key of the same name. With DeleteOnUnlock, that key is deleted when the
// lock is released or lost; otherwise it stays. Sending on RenewLock, or closing it,
// releases the lock one TTL later.
func (s *Store) NewLock(_ context.Context, key string, o *store.LockOptions) (store.Locker, error) {
	if err := client.CheckKey(key); err != nil {
		return nil, err
	}
	l := &locker{s: s, key: key}
	if o != nil {
		l.o = *o
	}
	l.o.TTL = cmp.Or(l.o.TTL, defaultLockTTL)
	return l, nil
}

// Lock implements store.Locker. It blocks until the lock is acquired or ctx is done.
// The returned channel is closed when the lock may have been lost.
func (l *locker) Lock(ctx context.Context) (<-chan struct{}, error) {
	held, err := l.s.strong.Lock(ctx, l.key, &client.LockOptions{TTL: l.o.TTL, Value: l.o.Value})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", store.ErrCannotLock, storeError(err))
	}
	if l.o.Value != nil {
		o := client.PutOptions{Guard: client.LockToken{Lock: l.key, Token: held.Token()}}
		if l.o.DeleteOnUnlock {
			o.Session = held.Session()
		}
		if _, err := l.s.ks.Put(ctx, l.key, l.o.Value, &o); err != nil {
			_ = held.Unlock(ctx) // on failure, the lock expires with its session
			return nil, fmt.Errorf("%w: cannot store the lock's value under its key: %w", store.ErrCannotLock, storeError(err))
		}
	}
	l.mu.Lock()
	l.held = held
	l.mu.Unlock()
	if l.o.RenewLock != nil {
		l.s.wg.Go(func() { l.expire(held) })
	}
	return held.Lost(), nil
}

// expire releases the lock one TTL after RenewLock fires.
func (l *locker) expire(held client.Held) {
	select {
	case <-l.o.RenewLock:
	case <-held.Lost():
		return
	}
	left := time.NewTimer(l.o.TTL)
	defer left.Stop()
	select {
	case <-left.C:
		ctx, cancel := context.WithTimeout(context.Background(), l.o.TTL)
		defer cancel()
		_ = held.Unlock(ctx) // on failure, the lock expires with its session
	case <-held.Lost():
	}
}

// Unlock implements store.Locker.
func (l *locker) Unlock(ctx context.Context) error {
	l.mu.Lock()
	held := l.held
	l.held = nil
	l.mu.Unlock()
	if held == nil {
		return fmt.Errorf("%w: this locker does not hold the lock", client.ErrNotHeld)
	}
	return storeError(held.Unlock(ctx))
}
