package clienttest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
)

// errIgnored is returned by a probe whose option had no effect.
var errIgnored = errors.New("the option was ignored")

func ignoredUnless(seen bool, err error) error {
	if err == nil && !seen {
		return errIgnored
	}
	return err
}

// expectError checks a call that must fail with want if its option takes effect.
func expectError(err, want error) error {
	if errors.Is(err, want) {
		return nil
	}
	return ignoredUnless(false, err)
}

// A probe uses one option on key, which has two versions: first with value 1, then with value 2.
// It returns the error of the call, or errIgnored.
type probe func(ctx context.Context, s *optionsTest, key string, first client.Version) error

// optionsTest is the keyspace against which the options are probed.
type optionsTest struct {
	client.Keyspace
	mode   client.Mode
	strong client.Strong // nil for an eventual keyspace
}

// putWith probes a Put option by checking the resulting entry with seen.
func putWith(o client.PutOptions, seen func(e *client.Entry) bool) probe {
	return func(ctx context.Context, s *optionsTest, key string, _ client.Version) error {
		if _, err := s.Put(ctx, key, []byte("3"), &o); err != nil {
			return err
		}
		e, err := s.Get(ctx, key, nil)
		return ignoredUnless(seen(&e), err)
	}
}

func stored(e *client.Entry) bool { return string(e.Value) == "3" }

// unseenToken is the consistency token of a write that never happened. Strong keyspaces
// ignore tokens.
const unseenToken = client.Token("1-1")

// shortTimeout returns a context for a call that waits in vain for unseenToken.
func shortTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, 250*time.Millisecond) // long enough for a busy machine to reply
}

// afterUnseen probes an option that waits for a consistency token.
func afterUnseen(call func(ctx context.Context, s *optionsTest, key string) error) probe {
	return func(ctx context.Context, s *optionsTest, key string, _ client.Version) error {
		if s.mode == client.ModeStrong {
			return call(ctx, s, key)
		}
		ctx, cancel := shortTimeout(ctx)
		defer cancel()
		return expectError(call(ctx, s, key), client.ErrNotCaughtUp)
	}
}

// withToken probes an option that requests a consistency token. Strong keyspaces return
// none.
func withToken(call func(ctx context.Context, s *optionsTest, key string, token *client.Token) error) probe {
	return func(ctx context.Context, s *optionsTest, key string, _ client.Version) error {
		var token client.Token
		err := call(ctx, s, key, &token)
		return ignoredUnless(token != "" || s.mode == client.ModeStrong, err)
	}
}

func (s *optionsTest) get(ctx context.Context, key string, o client.GetOptions, want string) error {
	e, err := s.Get(ctx, key, &o)
	return ignoredUnless(string(e.Value) == want, err)
}

// getWith probes a Get option by checking the value that is read.
func getWith(want string, options func(first client.Version) client.GetOptions) probe {
	return func(ctx context.Context, s *optionsTest, key string, first client.Version) error {
		return s.get(ctx, key, options(first), want)
	}
}

// deletes calls Delete and, if that fails, checks that the key still exists.
func (s *optionsTest) deletes(ctx context.Context, key string, o client.DeleteOptions) error {
	_, err := s.Delete(ctx, key, &o)
	if err != nil {
		if _, gerr := s.Get(context.WithoutCancel(ctx), key, nil); gerr != nil {
			return fmt.Errorf("the key was deleted although Delete failed: %w", gerr)
		}
	}
	return err
}

// lists calls List and checks the entries with seen.
func (s *optionsTest) lists(ctx context.Context, prefix string, o client.ListOptions, seen func([]client.Entry) bool) error {
	var all []client.Entry
	for e, err := range s.List(ctx, prefix, &o) {
		if err != nil {
			return err
		}
		all = append(all, e)
	}
	return ignoredUnless(seen(all), nil)
}

func listWith(seen func(all []client.Entry) bool, options func(key string, first client.Version) client.ListOptions) probe {
	return func(ctx context.Context, s *optionsTest, key string, first client.Version) error {
		return s.lists(ctx, key, options(key, first), seen)
	}
}

func value(want string) func(all []client.Entry) bool {
	return func(all []client.Entry) bool { return len(all) == 1 && string(all[0].Value) == want }
}

// watchWith probes a Watch option by checking the first event that is not a heartbeat.
func watchWith(o client.WatchOptions, seen func(client.Event) bool) probe {
	return func(ctx context.Context, s *optionsTest, key string, _ client.Version) error {
		w, err := s.Watch(ctx, key, &o)
		if err != nil {
			return err
		}
		defer w.Close()
		for {
			ev, err := w.Next(ctx)
			if err != nil || ev.Type != client.EventHeartbeat {
				return ignoredUnless(seen(ev), err)
			}
		}
	}
}

func isSynced(ev client.Event) bool { return ev.Type == client.EventSynced }

// probes has one probe for each of client.Offers, keyed by operation and option.
var probes = map[string]probe{
	"Put.TTL":       putWith(client.PutOptions{TTL: time.Hour}, func(e *client.Entry) bool { return !e.Expires.IsZero() || e.Ephemeral }),
	"Put.Ephemeral": putWith(client.PutOptions{Ephemeral: true}, func(e *client.Entry) bool { return e.Ephemeral }),
	"Put.Durable":   putWith(client.PutOptions{Durable: true}, stored),
	// A single node has no siblings to hide, so this checks only that the put succeeds.
	"Put.HideSiblings": putWith(client.PutOptions{HideSiblings: true}, stored),
	"Put.Acks": func(ctx context.Context, s *optionsTest, key string, _ client.Version) error {
		_, err := s.Put(ctx, key, nil, &client.PutOptions{Acks: client.MaxAcks})
		return expectError(err, client.ErrBadRequest) // the cluster has too few members
	},
	"Put.IfAbsent": func(ctx context.Context, s *optionsTest, key string, _ client.Version) error {
		_, err := s.Put(ctx, key, nil, &client.PutOptions{IfAbsent: true})
		return expectError(err, client.ErrConflict)
	},
	"Put.IfVersion": func(ctx context.Context, s *optionsTest, key string, first client.Version) error {
		_, err := s.Put(ctx, key, nil, &client.PutOptions{IfVersion: first})
		return expectError(err, client.ErrConflict)
	},
	"Put.After": afterUnseen(func(ctx context.Context, s *optionsTest, key string) error {
		_, err := s.Put(ctx, key, nil, &client.PutOptions{After: unseenToken})
		return err
	}),
	"Put.Token": withToken(func(ctx context.Context, s *optionsTest, key string, token *client.Token) error {
		_, err := s.Put(ctx, key, nil, &client.PutOptions{Token: token})
		return err
	}),
	"Put.Session": func(ctx context.Context, s *optionsTest, key string, first client.Version) error {
		id := client.SessionID(1)
		if s.strong != nil {
			session, err := s.strong.NewSession(ctx, nil)
			if err != nil {
				return err
			}
			id = session.ID()
		}
		return putWith(client.PutOptions{Session: id}, func(e *client.Entry) bool { return e.Ephemeral })(ctx, s, key, first)
	},
	"Put.Guard": func(ctx context.Context, s *optionsTest, key string, _ client.Version) error {
		_, err := s.Put(ctx, key, nil, &client.PutOptions{Guard: client.LockToken{Lock: "unheld", Token: 1}})
		return expectError(err, client.ErrNotHeld)
	},

	"Get.Linearizable": getWith("2", func(client.Version) client.GetOptions { return client.GetOptions{Linearizable: true} }),
	"Get.Local":        getWith("2", func(client.Version) client.GetOptions { return client.GetOptions{Local: true} }),
	"Get.Revision":     getWith("1", func(v client.Version) client.GetOptions { return client.GetOptions{Revision: v.Seq} }),
	"Get.Siblings":     getWith("2", func(client.Version) client.GetOptions { return client.GetOptions{Siblings: true} }),
	"Get.After": afterUnseen(func(ctx context.Context, s *optionsTest, key string) error {
		return s.get(ctx, key, client.GetOptions{After: unseenToken}, "2")
	}),
	"Get.Token": withToken(func(ctx context.Context, s *optionsTest, key string, token *client.Token) error {
		return s.get(ctx, key, client.GetOptions{Token: token}, "2")
	}),

	"Delete.Durable": func(ctx context.Context, s *optionsTest, key string, _ client.Version) error {
		return s.deletes(ctx, key, client.DeleteOptions{Durable: true})
	},
	"Delete.Acks": func(ctx context.Context, s *optionsTest, key string, _ client.Version) error {
		return expectError(s.deletes(ctx, key, client.DeleteOptions{Acks: client.MaxAcks}), client.ErrBadRequest)
	},
	"Delete.IfVersion": func(ctx context.Context, s *optionsTest, key string, first client.Version) error {
		return expectError(s.deletes(ctx, key, client.DeleteOptions{IfVersion: first}), client.ErrConflict)
	},
	"Delete.After": afterUnseen(func(ctx context.Context, s *optionsTest, key string) error {
		return s.deletes(ctx, key, client.DeleteOptions{After: unseenToken})
	}),
	"Delete.Token": withToken(func(ctx context.Context, s *optionsTest, key string, token *client.Token) error {
		return s.deletes(ctx, key, client.DeleteOptions{Token: token})
	}),

	"List.Limit": func(ctx context.Context, s *optionsTest, key string, _ client.Version) error {
		if _, err := s.Put(ctx, key+"/more", nil, nil); err != nil {
			return err
		}
		return s.lists(ctx, key, client.ListOptions{Limit: 1}, value("2"))
	},
	"List.After": listWith(func(all []client.Entry) bool { return len(all) == 0 },
		func(key string, _ client.Version) client.ListOptions { return client.ListOptions{After: key} }),
	"List.KeysOnly": listWith(func(all []client.Entry) bool { return len(all) == 1 && all[0].Value == nil },
		func(string, client.Version) client.ListOptions { return client.ListOptions{KeysOnly: true} }),
	"List.Conflicts": listWith(func(all []client.Entry) bool { return len(all) == 0 },
		func(string, client.Version) client.ListOptions { return client.ListOptions{Conflicts: true} }),
	"List.Local":    listWith(value("2"), func(string, client.Version) client.ListOptions { return client.ListOptions{Local: true} }),
	"List.Revision": listWith(value("1"), func(_ string, v client.Version) client.ListOptions { return client.ListOptions{Revision: v.Seq} }),
	"List.At": func(ctx context.Context, s *optionsTest, key string, first client.Version) error {
		var at uint64
		err := s.lists(ctx, key, client.ListOptions{At: &at}, value("2"))
		return ignoredUnless(at > first.Seq || s.mode == client.ModeEventual, err)
	},
	"List.Seen": afterUnseen(func(ctx context.Context, s *optionsTest, key string) error {
		return s.lists(ctx, key, client.ListOptions{Seen: unseenToken}, value("2"))
	}),
	"List.Token": withToken(func(ctx context.Context, s *optionsTest, key string, token *client.Token) error {
		return s.lists(ctx, key, client.ListOptions{Token: token}, value("2"))
	}),

	"Watch.UpdatesOnly": watchWith(client.WatchOptions{UpdatesOnly: true}, isSynced),
	"Watch.Only":        watchWith(client.WatchOptions{Only: client.OnDeleted}, isSynced),
	"Watch.Types":       watchWith(client.WatchOptions{Types: []client.Type{client.TypeCounter}}, isSynced),
	"Watch.NotMine": watchWith(client.WatchOptions{NotMine: true}, func(ev client.Event) bool {
		return ev.Type == client.EventPut // the snapshot is not filtered
	}),
	"Watch.From": func(ctx context.Context, s *optionsTest, key string, first client.Version) error {
		w, err := s.Watch(ctx, key, &client.WatchOptions{UpdatesOnly: true})
		if err != nil {
			return err
		}
		defer w.Close()
		ev, err := w.Next(ctx)
		if err != nil {
			return err
		}
		if _, err := s.Put(ctx, key, []byte("3"), nil); err != nil {
			return err
		}
		return watchWith(client.WatchOptions{From: ev.Cursor}, func(ev client.Event) bool { return stored(&ev.Entry) })(ctx, s, key, first)
	},
	"Watch.Exact": func(ctx context.Context, s *optionsTest, key string, first client.Version) error {
		o := client.WatchOptions{From: client.Cursor(first.String()), Exact: true}
		return watchWith(o, func(ev client.Event) bool { return string(ev.Entry.Value) == "2" })(ctx, s, key, first)
	},
}

// RunOptions tests every option in client.Offers on the keyspace k, which has the given
// mode. A supported option must take effect, and any other must be rejected without
// changing anything. If k is strong, s must be the same keyspace.
func RunOptions(t *testing.T, mode client.Mode, k client.Keyspace, s client.Strong) {
	run(t, func(*testing.T) client.Keyspace { return k }, OptionCases(mode, s))
}

// OptionCases returns the cases of [RunOptions]. They can share one keyspace.
func OptionCases(mode client.Mode, s client.Strong) []Case[client.Keyspace] {
	var tests []test[client.Keyspace]
	for _, o := range client.Offers() {
		name := o.Operation + "." + o.Option
		tests = append(tests, test[client.Keyspace]{name, func(t *testing.T, ctx context.Context, k client.Keyspace) {
			first := put(t, ctx, k, name, "1", nil)
			put(t, ctx, k, name, "2", nil)
			err := probes[name](ctx, &optionsTest{k, mode, s}, name, first)
			if want := o.Refusal(mode); want == nil && err != nil {
				t.Errorf("got %v, want an effect", err)
			} else if want != nil {
				wantRefusal(t, err, want)
				wantValue(t, ctx, k, name, "2")
			}
		}})
	}
	return cases(tests)
}

// wantRefusal checks that err matches the same sentinels as want. Error identity does
// not survive a connection.
func wantRefusal(t *testing.T, err, want error) {
	t.Helper()
	for _, sentinel := range []error{client.ErrNeedsStrong, client.ErrNeedsEventual} {
		if errors.Is(want, sentinel) && !errors.Is(err, sentinel) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}
