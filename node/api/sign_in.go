package api

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/trust"
)

const (
	// codeTTL is how long an unused sign-in code is valid.
	codeTTL = 2 * time.Minute
	// signInTTL is how long a browser stays signed in.
	signInTTL = 12 * time.Hour
	// maxSignIns limits the number of sign-in codes, and separately the number of
	// browser sessions. maxSignInsPerClient is the corresponding limit for one client.
	// When a limit is reached, a new sign-in evicts the same client's entry that
	// expires first. If that client has none, it evicts the entry that expires first
	// overall.
	maxSignIns          = 256
	maxSignInsPerClient = 64
	// pageHeader is the HTTP header that carries a signed-in browser's secret. It is
	// not a cookie, because browsers send cookies to every port of a host, where other
	// applications may be listening.
	pageHeader = "Meshkv-Page"
)

// signIns lets a browser use the web UI of a secured node. An authenticated client
// requests a one-time code and opens a link that contains it. The UI exchanges the code
// for a secret, which it sends with every request. Codes and secrets are held only in
// memory, keyed by their hashes.
type signIns struct {
	mu       sync.Mutex // protects the fields below
	codes    map[trust.Fingerprint]*signIn
	browsers map[trust.Fingerprint]*signIn
}

// A signIn is the credential behind a code or browser session. Its permissions are
// looked up on every use.
type signIn struct {
	via        via
	credential trust.Fingerprint
	until      time.Time
	ended      chan struct{} // closed on sign-out or eviction
}

// expired reports whether the sign-in has ended. A nil signIn never expires.
func (in *signIn) expired() bool {
	return in != nil && (wait.Closed(in.ended) || !time.Now().Before(in.until))
}

// addSignIn adds a sign-in to the map under a new secret, and returns the secret. It
// evicts an entry if a limit is reached.
func addSignIn(all *map[trust.Fingerprint]*signIn, in signIn) (secret string) {
	if *all == nil {
		*all = make(map[trust.Fingerprint]*signIn)
	}
	var first, own trust.Fingerprint // keys of the entries that expire first: among all clients, and among this client's
	owns := 0
	for k, s := range *all {
		if was := (*all)[first]; was == nil || s.until.Before(was.until) {
			first = k
		}
		if s.via != in.via || s.credential != in.credential {
			continue
		}
		owns++
		if was := (*all)[own]; was == nil || s.until.Before(was.until) {
			own = k
		}
	}
	switch full := len(*all) >= maxSignIns; {
	case owns >= maxSignInsPerClient || full && owns > 0:
		removeSignIn(*all, own)
	case full:
		removeSignIn(*all, first)
	}
	secret = rand.Text()
	in.ended = make(chan struct{})
	(*all)[sha256.Sum256([]byte(secret))] = &in
	return secret
}

func removeSignIn(all map[trust.Fingerprint]*signIn, key trust.Fingerprint) {
	if in := all[key]; in != nil {
		close(in.ended)
		delete(all, key)
	}
}

// newCode issues a one-time sign-in code for principal v.
func (s *signIns) newCode(v *principal, now time.Time) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return addSignIn(&s.codes, signIn{via: v.via, credential: v.credential, until: now.Add(codeTTL)})
}

// redeem exchanges a one-time code for a browser secret. It reports false if the code
// is unknown, expired or already used.
func (s *signIns) redeem(code string, now time.Time) (secret string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := sha256.Sum256([]byte(code))
	in := s.codes[key]
	removeSignIn(s.codes, key)
	if in == nil || !now.Before(in.until) {
		return "", false
	}
	return addSignIn(&s.browsers, signIn{via: in.via, credential: in.credential, until: now.Add(signInTTL)}), true
}

func (s *signIns) end(secret string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	removeSignIn(s.browsers, sha256.Sum256([]byte(secret)))
}

// applySignIn authenticates a signed-in browser. If the request carries a valid browser
// secret, principal v gets the credential with which that browser signed in.
// applySignIn does nothing if v has its own credential, or if the request is a native
// protocol upgrade.
func (s *service) applySignIn(v *principal, r *http.Request) *principal {
	secret := r.Header.Get(pageHeader)
	if secret == "" || v.via != viaLocal && v.via != viaNothing || r.Header.Get("Upgrade") != "" {
		return v
	}
	s.signIns.mu.Lock()
	defer s.signIns.mu.Unlock()
	if in := s.signIns.browsers[sha256.Sum256([]byte(secret))]; in != nil && !in.expired() {
		v.via, v.credential, v.signIn = in.via, in.credential, in
	}
	return v
}

// checkBrowserSession restricts a signed-in browser to what the web UI does: reading,
// and writing single keys.
func (g *guard) checkBrowserSession(r *http.Request, c *call) error {
	if g.principal.signIn == nil || r.Method == http.MethodGet || r.Method == http.MethodHead || c.op == opPut || c.op == opDelete || c.public() {
		return nil
	}
	return fmt.Errorf("%w: a web UI session can only read data and change single keys; use the command line for this operation", client.ErrDenied)
}

// postSignIn issues the code for a sign-in link. The code is empty if the web UI needs
// none.
func (s *Server) postSignIn(_ context.Context, w http.ResponseWriter, _ *http.Request, _ *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	w.Header().Set("Cache-Control", "no-store")
	if s.guard == nil || s.guard.principal.via == viaLocal || s.guard.principal.via == viaNothing {
		return writeJSON(w, signInCodeJSON{Valid: "0s"})
	}
	if log := s.guard.next.opts.Audit; log != nil {
		e := s.guard.event("sign in", "")
		e.Outcome = "done"
		log.NoteOften(e)
	}
	return writeJSON(w, signInCodeJSON{Code: s.signIns.newCode(s.guard.principal, time.Now()), Valid: codeTTL.String()})
}

// putSignIn exchanges a sign-in code for a browser secret.
func (s *Server) putSignIn(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	var req signInBody
	if err := cmp.Or(q.finish(), json.NewDecoder(http.MaxBytesReader(w, r.Body, 256)).Decode(&req)); err != nil {
		return fmt.Errorf("%w: the body must be {\"code\":\"…\"}", client.ErrBadRequest)
	}
	if s.guard == nil {
		return s.getSignIn(ctx, w, r, c, q)
	}
	secret, ok := s.signIns.redeem(req.Code, time.Now())
	if !ok {
		return errUnauthenticated{fmt.Errorf("%w: cannot sign in: this link was already used, or is older than %s: get a new one with \"meshkv ui\"", client.ErrDenied, codeTTL)}
	}
	w.Header().Set(pageHeader, secret)
	r.Header.Set(pageHeader, secret) // so that this response already shows the new permissions
	return s.as(s.principalOf(r)).getSignIn(ctx, w, r, c, q)
}

// deleteSignIn signs a browser out.
func (s *Server) deleteSignIn(_ context.Context, w http.ResponseWriter, r *http.Request, _ *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	if s.guard != nil {
		s.signIns.end(r.Header.Get(pageHeader))
	}
	return writeJSON(w, signedOutJSON{true})
}

// A signedIn is the response that tells the web UI the caller's permissions.
type signedIn struct {
	Secured bool     `json:"secured"`
	Page    bool     `json:"signed_in"` // the caller signed in through a link
	Client  string   `json:"client"`    // empty if the caller is unknown or unrestricted
	Read    []string `json:"read"`
	Write   []string `json:"write"`
	Admin   []string `json:"admin"`
}

// getSignIn returns the caller's permissions. It needs no credentials.
func (s *Server) getSignIn(_ context.Context, w http.ResponseWriter, _ *http.Request, _ *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	all := []string{"*"}
	a := signedIn{Read: all, Write: all, Admin: all}
	if s.guard != nil {
		a.Secured, a.Page = true, s.guard.principal.signIn != nil
		if st := s.guard.principal.permissions(); !st.all {
			a.Client = st.name
			a.Read, a.Write, a.Admin = []string{}, []string{}, []string{}
			of := map[trust.Right]*[]string{trust.Read: &a.Read, trust.Write: &a.Write, trust.Admin: &a.Admin}
			for _, g := range st.grants {
				*of[g.Right] = append(*of[g.Right], g.String())
			}
		}
	}
	w.Header().Set("Cache-Control", "no-store")
	return writeJSON(w, a)
}
