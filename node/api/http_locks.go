package api

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/trust"
)

const (
	// maxSessions limits the sessions in one response. maxLocks is the page size of
	// client.CallLocks.
	maxSessions = 100
	maxLocks    = 100
	// A listing that needs a separate call for each row stops making those calls once
	// it has collected budgetBytes or has run for budgetTime.
	budgetBytes = 1 << 20
	budgetTime  = time.Second
)

// A listBudget tracks the time and bytes that one listing has used.
type listBudget struct {
	start time.Time
	bytes int
}

func (c *listBudget) spent() bool {
	return c.bytes >= budgetBytes || time.Since(c.start) >= budgetTime
}

// getLocks lists the locks and elections that have holders or waiters. The list starts
// after the name in the query parameter "after". If there may be more results, the
// response's "after" field holds the cursor for the next page.
func (s *Server) getLocks(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	after := q.string("after")
	if err := q.finish(); err != nil {
		return err
	}
	names, err := s.StrongCall(ctx, c.keyspace, &client.StrongCall{Kind: client.CallLocks, Name: after})
	if err != nil {
		return err
	}
	answer, budget := locksJSON{Locks: []client.LockInfo{}}, listBudget{start: time.Now()}
	for i, name := range names.Keys {
		l, err := s.StrongCall(ctx, c.keyspace, &client.StrongCall{Kind: client.CallLockInfo, Name: name})
		if err != nil {
			return err
		}
		if len(l.Holders)+len(l.Waiting) > 0 { // otherwise it was released in the meantime
			answer.Locks = append(answer.Locks, client.LockInfo{Name: name, Holders: l.Holders, Waiting: l.Waiting})
		}
		for _, all := range [...][]client.LockHolder{l.Holders, l.Waiting} {
			for i := range all {
				budget.bytes += len(all[i].Value)
			}
		}
		if last := i == len(names.Keys)-1; last && len(names.Keys) >= maxLocks || !last && budget.spent() {
			answer.After = name
			break
		}
	}
	return writeJSON(w, answer)
}

type sessionInfoJSON struct {
	ID   string   `json:"id"`
	TTL  string   `json:"ttl,omitempty"`
	Left string   `json:"left,omitempty"`
	Keys []string `json:"keys,omitempty"` // keys that are deleted with the session
	client.SessionOrigin
}

// getSessions lists the lease sessions of a keyspace. It adds details, such as the TTL,
// for the sessions that the client may use. Once the listBudget is spent, it lists only
// IDs.
func (s *Server) getSessions(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	all, err := s.StrongCall(ctx, c.keyspace, &client.StrongCall{Kind: client.CallSessions})
	if err != nil {
		return err
	}
	describes := true // a client without write permission gets only the session IDs
	if s.guard != nil {
		st := s.guard.principal.permissions()
		describes = st.all || st.allowsAnyKey(trust.Write, c.keyspace)
	}
	sessions, budget := []sessionInfoJSON{}, listBudget{start: time.Now()}
	for _, id := range all.Sessions[:min(len(all.Sessions), maxSessions)] {
		one := sessionInfoJSON{ID: id.String()}
		if !describes || budget.spent() {
			sessions = append(sessions, one)
			continue
		}
		reply, err := s.StrongCall(ctx, c.keyspace, &client.StrongCall{Kind: client.CallSession, Session: id})
		switch {
		case errors.Is(err, client.ErrSessionLost): // it ended after it was listed
			continue
		case err == nil:
			one.TTL, one.Left, one.Keys = inSeconds(reply.TTL), inSeconds(reply.Left), reply.Keys
			one.SessionOrigin = reply.Origin
			one.Since = one.Since.UTC()
			for _, key := range reply.Keys {
				budget.bytes += len(key)
			}
		case !errors.Is(err, client.ErrDenied):
			return err
		}
		sessions = append(sessions, one)
	}
	return writeJSON(w, sessionsJSON{sessions, len(all.Sessions)})
}

func inSeconds(milliseconds int64) string {
	return (time.Duration(milliseconds) * time.Millisecond).Round(100 * time.Millisecond).String()
}
