package consul

import (
	"encoding/binary"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// sessionPollInterval is how often a blocking query on sessions repeats its read. The
// keyspace reports no events for sessions.
const sessionPollInterval = time.Second

func createSession(r *request) (any, error) {
	var body sessionRequest
	if err := r.decodeBody(&body); err != nil {
		return nil, err
	}
	grant, info, err := body.grant(r.server.node.Name())
	if err != nil {
		return nil, err
	}
	if info.NodeCheck && info.Node == r.server.node.Name() {
		if err := r.bindSession(grant, &info); err != nil {
			return nil, err
		}
	}
	sent, lease := time.Now(), time.Duration(grant.TTL)*time.Millisecond
	reply, err := r.callStrong(r.ctx, grant)
	if err != nil {
		return nil, err
	}
	if info.keptAlive() && !r.server.keeper.add(reply.Session, lease, keptSession{sessionInfo: info, aliveUntil: sent.Add(lease)}) { // the new session expires by itself
		return nil, statusErrorf(http.StatusTooManyRequests, "the agent has reached its limit of %d sessions that it keeps alive; destroy unused sessions, or give them a TTL and no checks", maxKeptSessions)
	}
	return struct{ ID string }{formatSessionID(reply.Session)}, nil
}

// bindSession makes a new session end Options.NodeTimeout after its agent, if it would
// otherwise last longer; see sessionInfo.Bound.
func (r *request) bindSession(grant *client.StrongCall, info *sessionInfo) error {
	timeout := r.server.opts.NodeTimeout.Milliseconds()
	if timeout == 0 || grant.TTL <= timeout {
		return nil
	}
	if info.TTL != "" {
		second, err := r.callStrong(r.ctx, &client.StrongCall{Kind: client.CallGrant, TTL: grant.TTL, Spec: client.SessionSpec{Info: sessionInfo{Hidden: true}.encode()}})
		if err != nil {
			return err
		}
		info.TTLLease = uint64(second.Session)
	}
	info.Bound = true
	grant.TTL, grant.Spec.Info = timeout, info.encode()
	return nil
}

// callSession executes a call on the session that the request's path names. It returns
// client.ErrSessionLost if there is no such session.
func (r *request) callSession(kind client.StrongCallKind) (client.StrongReply, error) {
	id, ok := parseSessionID(r.arg)
	if !ok {
		return client.StrongReply{}, client.ErrSessionLost
	}
	return r.callStrong(r.ctx, &client.StrongCall{Kind: kind, Session: id})
}

func renewSession(r *request) (any, error) {
	session, err := r.callSession(client.CallKeepAlive)
	if err == nil {
		session, err = r.callSession(client.CallSession)
	}
	if second := sessionInfoOf(session.Spec).TTLLease; err == nil && second != 0 {
		_, err = r.callStrong(r.ctx, &client.StrongCall{Kind: client.CallKeepAlive, Session: client.SessionID(second)})
	}
	if errors.Is(err, client.ErrSessionLost) {
		return nil, statusErrorf(http.StatusNotFound, "session %.40q not found: it has expired or was destroyed; create a new one", r.arg)
	}
	return []sessionJSON{sessionJSONOf(session)}, err
}

func destroySession(r *request) (any, error) {
	if _, err := r.callSession(client.CallRevoke); err != nil && !errors.Is(err, client.ErrSessionLost) {
		return nil, err
	}
	return true, nil
}

func describeSession(r *request) (any, error) {
	var found []sessionJSON
	_, err := r.pollSessions(func() ([]client.SessionID, error) {
		session, err := r.callSession(client.CallSession)
		if errors.Is(err, client.ErrSessionLost) {
			found = []sessionJSON{}
			return nil, nil
		}
		found = []sessionJSON{sessionJSONOf(session)}
		return []client.SessionID{session.Session}, err
	})
	return found, err
}

// listSessions lists the sessions that the client may see. If the route has an argument,
// it lists only the sessions of that node.
func listSessions(r *request) (any, error) {
	ids, err := r.pollSessions(func() ([]client.SessionID, error) {
		reply, err := r.callStrong(r.ctx, &client.StrongCall{Kind: client.CallSessions})
		return reply.Sessions, err
	})
	if err != nil {
		return nil, err
	}
	found := []sessionJSON{}
	for _, id := range ids {
		reply, err := r.callStrong(r.ctx, &client.StrongCall{Kind: client.CallSession, Session: id})
		switch session := sessionJSONOf(reply); {
		case errors.Is(err, client.ErrSessionLost), errors.Is(err, client.ErrDenied), sessionInfoOf(reply.Spec).Hidden:
		case err != nil:
			return nil, err
		case r.arg == "" || strings.EqualFold(session.Node, r.arg):
			found = append(found, session)
		}
	}
	return found, nil
}

// pollSessions calls read until the index of its result differs from the request's, or
// until the request's wait has passed. It sets the response's query headers.
func (r *request) pollSessions(read func() ([]client.SessionID, error)) ([]client.SessionID, error) {
	for deadline := time.Now().Add(r.wait); ; {
		ids, err := read()
		if err != nil {
			return nil, err
		}
		if index := sessionsIndex(ids); index != r.index || !time.Now().Before(deadline) {
			r.setQueryHeaders(index, true, 0)
			return ids, nil
		}
		if err := wait.Sleep(r.ctx, min(sessionPollInterval, time.Until(deadline))); err != nil {
			return nil, err
		}
	}
}

// sessionsIndex returns the index of a list of sessions: a hash of their IDs, from 1 to
// 2^46, which is below maxLuaInteger. A session's properties never change, so the IDs determine the result.
func sessionsIndex(ids []client.SessionID) uint64 {
	var all []byte
	for _, id := range ids {
		all = binary.BigEndian.AppendUint64(all, uint64(id))
	}
	return xxhash.Sum64(all)>>18 + 1
}
