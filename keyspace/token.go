package keyspace

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/reconcile"
	"github.com/meshkv/meshkv/internal/model/token"
)

// maxTokenSpans is the maximum number of spans of dots that a consistency token lists.
// The rest of the clock is represented by a hash.
const maxTokenSpans = 32

// A tokenIssuer holds the state from which a keyspace creates consistency tokens. It is
// protected by the keyspace's mutex.
type tokenIssuer struct {
	generation  uint64
	provisional bool   // the keyspace's ID is not confirmed yet and may change; see SetProvisional
	replicaID   uint32 // random nonzero ID of this replica, chosen when it is opened
	version     uint64 // incremented on every change of the replica
	text        client.Token
	decoded     token.Token // decoded form of the cached token t.text
}

func newTokenIssuer(id string) tokenIssuer {
	_, gen, _ := strings.Cut(id, "#")
	n, _ := strconv.ParseUint(gen, 10, 64) // an ID without '#' is generation 0
	return tokenIssuer{generation: n, replicaID: max(rand.Uint32(), 1)}
}

// changed invalidates the cached token after a change of the replica.
func (t *tokenIssuer) changed() {
	t.version++
	t.text = ""
}

// SetProvisional marks the keyspace's ID as unconfirmed, or clears the mark. The ID
// includes the number of times that the keyspace's name has been removed (its
// generation). If this node opened the keyspace before it had synced the cluster's list
// of keyspaces, the ID may therefore still change. Consistency tokens carry the mark.
func (k *Keyspace) SetProvisional(provisional bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tokens.provisional = provisional
	k.tokens.changed()
}

// token returns a consistency token that covers all writes in the replica's clock, plus
// the dots in shown. It fails if shown is too large for a token. The caller must hold
// k.mu.
//
// shown is for cells that a read has returned but that are not in the clock yet,
// because the anti-entropy round that delivered them has not finished.
func (k *Keyspace) token(shown crdt.Dots) (client.Token, error) {
	t := &k.tokens
	for spans := maxTokenSpans; t.text == ""; spans-- {
		p := k.rep.Past(spans)
		part := token.Part{
			Provisional: t.provisional, Issuer: token.Replica{Inc: k.rep.Replica().Inc(), ID: t.replicaID}, Version: t.version, Dots: p.Dots,
		}
		if p.Rest != (reconcile.Sum{}) {
			part.Kind, part.Newest, part.Rest = token.Summed, p.Newest, token.Sum(p.Rest)
		}
		t.decoded = token.Token{Keyspace: token.KeyspaceHash(k.name), Generation: t.generation, Parts: []token.Part{part}}
		text, err := t.decoded.Text()
		if err == nil {
			t.text = client.Token(text)
		}
	}
	if len(shown) == 0 {
		return t.text, nil
	}
	more := t.decoded
	more.Parts = []token.Part{{Kind: token.Seen, Dots: shown}}
	both, err := token.Join(t.decoded, more)
	if err != nil {
		return "", err
	}
	text, err := both.Text()
	return client.Token(text), err
}

// A tokenWait tracks which parts of a consistency token this replica has yet to catch
// up with.
type tokenWait struct {
	dots     crdt.Dots // dots that must enter the clock
	shown    crdt.Dots // dots that must be in the clock, or whose cells must at least have arrived
	horizon  crdt.Inc  // the local clock's cutoff for forgotten writers must reach this value, which the token's issuer reported
	open     []token.Part
	compared bool     // the parts in open have been checked against the local clock since the last reply from an issuer
	from     crdt.Inc // the issuing replica, which has the missing dots
	later    bool     // the token is from after the keyspace was removed and created again, which this node has not seen yet
	lastErr  error    // the last error from querying an issuer
}

// newTokenWait parses a consistency token, which comes from a client session or from a
// version.
func (k *Keyspace) newTokenWait(text client.Token) (q tokenWait, err error) {
	t, err := token.Parse(string(text))
	switch {
	case err != nil:
		return q, fmt.Errorf("%w: %w", client.ErrBadRequest, err)
	case t.Keyspace != token.KeyspaceHash(k.name) && t.Keyspace != 0:
		return q, fmt.Errorf("%w: the consistency token does not belong to keyspace %s; use a token that this keyspace returned", client.ErrBadRequest, k.name)
	}
	q.later = t.Generation > k.tokens.generation
	for _, p := range t.Parts {
		if t.Generation != k.tokens.generation && !p.Single() {
			if p.Provisional && !q.later && k.env.Owners.Name(p.Issuer.Inc) != k.env.Name {
				// The token's issuer wrote before it knew that the keyspace had been
				// removed and created again. It may still move those writes to the
				// current keyspace, so wait for them.
				q.open = append(q.open, p)
			}
			continue // the token predates a removal of the keyspace, which deleted its writes
		}
		if p.Kind == token.Seen {
			q.shown = q.shown.Union(p.Dots)
			continue
		}
		q.dots = q.dots.Union(p.Dots)
		if q.from == 0 {
			q.from = p.Issuer.Inc
		}
		if p.Kind != token.Whole {
			q.open = append(q.open, p)
		}
	}
	return q, nil
}

// caughtUp removes the satisfied conditions from q and reports whether none remain. The
// caller must hold k.mu.
func (k *Keyspace) caughtUp(q *tokenWait) bool {
	clock := k.rep.Replica().Clock()
	q.dots = clock.Missing(q.dots)
	q.shown = clock.Missing(q.shown)
	if len(q.shown) > 0 && q.shown.Len() <= maxShownLookups {
		for d := range q.shown.All() {
			if k.index.ByDot(d) != nil {
				q.shown = q.shown.Without(d)
			}
		}
	}
	if !q.compared { // compare only once per reply: repeating it on every change would be wasteful, because the issuer will answer soon
		q.compared = k.env.Inquire != nil && !errors.Is(q.lastErr, client.ErrNotFound)
		q.open = slices.DeleteFunc(slices.Clone(q.open), func(p token.Part) bool { return k.verifiedLocally(&p) })
	}
	return !q.later && len(q.dots) == 0 && len(q.shown) == 0 && len(q.open) == 0 && clock.Horizon() >= q.horizon
}

// verifiedLocally reports whether this replica can prove that it has seen the writes
// that the token part p covers, without asking the node that issued the token. It need
// not check the dots that p lists explicitly, because caughtUp does.
func (k *Keyspace) verifiedLocally(p *token.Part) bool {
	if p.Issuer.ID == k.tokens.replicaID && p.Version <= k.tokens.version && k.env.Owners.Name(p.Issuer.Inc) == k.env.Name {
		return true
	}
	switch p.Kind {
	case token.Whole:
		return len(k.rep.Replica().Clock().Missing(p.Dots)) == 0
	case token.Asked:
		return false
	}
	_, unsure := k.rep.Lacks(gossip.Past{Dots: p.Dots, Rest: reconcile.Sum(p.Rest), Newest: p.Newest})
	return !unsure
}

// An issuerClock is the clock that the issuer of a consistency token reports; see
// Keyspace.Known.
type issuerClock struct {
	dots    crdt.Dots
	horizon crdt.Inc
}

// maxKnownSpans limits the number of spans accepted in an issuerClock.
const maxKnownSpans = 1 << 20

// errReplicaGone means that the replica that issued a consistency token no longer
// exists on its node, so its clock is unavailable.
var errReplicaGone = errors.New("the replica that issued the consistency token no longer exists, so the token cannot be verified")

// Known returns this replica's encoded clock, for another node that is resolving a
// consistency token; see [Env.Inquire]. It returns client.ErrNotFound if the keyspace
// is closed, or if the argument differs from [Keyspace.ReplicaID].
func (k *Keyspace) Known(life uint32) ([]byte, error) {
	k.mu.Lock()
	if k.done || life != k.tokens.replicaID {
		k.mu.Unlock()
		return nil, fmt.Errorf("%w: %w", client.ErrNotFound, errReplicaGone)
	}
	clock := k.rep.Replica().Clock().Clone()
	k.mu.Unlock()
	e := crdt.NewEncoder()
	e.Uint(uint64(clock.Horizon()))
	e.Dots(knownDots(clock))
	return e.Bytes(), nil
}

// KnowsNothing returns the encoding of an empty clock, in the format of
// [Keyspace.Known]. A node sends it when the requested replica has no writes or the
// keyspace was removed. The client that presented the consistency token then need not
// wait.
func KnowsNothing() []byte {
	e := crdt.NewEncoder()
	e.Uint(0)
	e.Dots(nil)
	return e.Bytes()
}

// ReplicaID returns the random ID of this replica. Consistency tokens include the ID,
// to distinguish this replica from earlier and later replicas of the keyspace on the
// same node.
func (k *Keyspace) ReplicaID() uint32 { return k.tokens.replicaID }

func parseIssuerClock(body []byte) (known issuerClock, err error) {
	d := crdt.NewDecoder()
	d.Reset(body)
	horizon, err := d.Uint()
	if err != nil {
		return known, err
	}
	known.horizon = crdt.Inc(horizon)
	known.dots, err = d.Dots(maxKnownSpans)
	return known, err
}
