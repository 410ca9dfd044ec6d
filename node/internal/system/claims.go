package system

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/node/holdings"
)

// claimsPrefix starts the key of a claim. Older versions read the key as a setting of the
// registry itself, which they never look up.
const claimsPrefix = holdings.Catalog + "/claims/"

// groupMark precedes the incarnation in the key of a group claim.
const groupMark = "from-"

// A Claim protects writes to a keyspace whose generation may be obsolete. If it is, the replicas
// move those writes to the current generation.
//
// A removal deletes the claims that its node has seen, just as a delete removes the values that
// its node has seen. A claim that survives a removal therefore belongs to writes that the removal
// was not meant for.
type Claim struct {
	ID     holdings.ID
	Writer crdt.Inc
	// Group is true if the claim is for all nodes that the keyspace's creator took for its cluster.
	// Writer is then their oldest incarnation, and the claim covers the later ones too.
	Group bool
	// Generation is the generation to which the writes belong. It is 0 until a node with the
	// cluster's history has bound the claim.
	Generation uint64

	// origin is the incarnation in the key of a group claim that has been extended, and otherwise 0.
	//
	// If the group grows, a key below that of the claim names the new oldest incarnation. Such an
	// extension has no effect by itself. A new claim would instead survive a concurrent removal,
	// and bring back the removed data.
	origin crdt.Inc
}

// Open reports whether the claim has yet to be bound.
func (c Claim) Open() bool { return c.Generation == 0 }

// Unverified reports whether c is the open claim of a single writer, which lacked the cluster's history.
func (c Claim) Unverified() bool { return c.Open() && !c.Group }

// Covers reports whether c is for the writes of inc.
func (c Claim) Covers(inc crdt.Inc) bool { return inc == c.Writer || c.Group && inc > c.Writer }

// Dormant reports whether c has no effect in a registry with the given oldest writer. A group claim
// protects only against the removals of an older cluster, so it is dormant until it meets one.
func (c Claim) Dormant(oldest crdt.Inc) bool { return c.Group && c.Open() && oldest >= c.Writer }

func (c Claim) key() string {
	mark := ""
	if c.Group {
		mark = groupMark
	}
	return fmt.Sprintf("%s%s/%d/%s%v", claimsPrefix, c.ID.Name, c.ID.Gen, mark, cmp.Or(c.origin, c.Writer))
}

// IsClaimKey reports whether key is the registry key of a claim.
func IsClaimKey(key string) bool { return strings.HasPrefix(key, claimsPrefix) }

// Claim adds the open claim c, unless the registry has it.
func (r *Registry) Claim(ctx context.Context, c Claim, durable bool) error {
	c.origin = 0
	if _, err := r.ks.Get(ctx, c.key(), nil); err == nil {
		return nil
	}
	if _, err := r.ks.Put(ctx, c.key(), []byte("0"), &client.PutOptions{Durable: durable}); err != nil {
		return fmt.Errorf("claim the writes to keyspace %s: %w", c.ID.Name, err)
	}
	return nil
}

// Claims returns the claims on the named keyspace, or on all keyspaces if name is "". It skips
// and counts malformed claims.
func (r *Registry) Claims(ctx context.Context, name string) (all []Claim) {
	prefix := claimsPrefix
	if name != "" {
		prefix += name + "/"
	}
	// List fails when its context is done, and an empty result would let a removal delete writes.
	ctx = context.WithoutCancel(ctx)
	for listed := range r.ks.List(ctx, prefix, &client.ListOptions{KeysOnly: true}) {
		if claim, founder, ok := parseExtension(listed.Key); ok {
			if n := len(all) - 1; n >= 0 && all[n].key() == claim && founder < all[n].Writer {
				all[n].origin, all[n].Writer = cmp.Or(all[n].origin, all[n].Writer), founder
			}
			continue
		}
		e, err := r.ks.Get(ctx, listed.Key, &client.GetOptions{Siblings: true})
		if err != nil {
			continue // deleted meanwhile
		}
		if c, ok := parseClaim(e); ok {
			all = append(all, c)
		} else {
			r.drops.Add("catalog_malformed")
		}
	}
	return all
}

// extensionMark separates the key of a group claim from the incarnation to which it is extended.
const extensionMark = "/to-"

// parseExtension reports whether key extends the claim with the returned key.
func parseExtension(key string) (claim string, founder crdt.Inc, ok bool) {
	i := strings.LastIndexByte(key, '/')
	hex, ok := strings.CutPrefix(key[i:], extensionMark)
	inc, err := strconv.ParseUint(hex, 16, 64)
	return key[:i], crdt.Inc(inc), ok && err == nil
}

// parseClaim decodes a claim. Of concurrent bindings, the earliest counts.
func parseClaim(e client.Entry) (c Claim, ok bool) {
	name, rest, _ := strings.Cut(strings.TrimPrefix(e.Key, claimsPrefix), "/")
	c.ID.Name = name
	c.Group = strings.Contains(rest, groupMark)
	if _, err := fmt.Sscanf(strings.Replace(rest, groupMark, "", 1), "%d/%x", &c.ID.Gen, (*uint64)(&c.Writer)); err != nil || c.key() != e.Key {
		return c, false
	}
	for _, sibling := range append([]client.Sibling{{Value: e.Value}}, e.Siblings...) {
		gen, err := strconv.ParseUint(string(sibling.Value), 10, 64)
		if err != nil {
			return c, false
		}
		if c.Open() || gen != 0 && gen < c.Generation {
			c.Generation = gen
		}
	}
	return c, true
}

// Bind ties an open claim to the current generation of its keyspace, if that is a later one. It
// deletes a claim whose writes have been removed, or that is no longer needed. The argument founder
// is the cluster's oldest incarnation. The caller must have the cluster's history.
func (r *Registry) Bind(ctx context.Context, c Claim, founder crdt.Inc) (err error) {
	oldest := r.ks.OldestWriter() // read first, so that the entry is at least as new
	l, ok := r.Settled(ctx, c.ID.Name)
	if !ok {
		return nil
	}
	e, err := r.ks.Get(ctx, c.key(), &client.GetOptions{Siblings: true}) // read after the entry, whose removal may have deleted c
	if err != nil {
		return nil
	}
	stored, _ := parseClaim(e)
	c.Generation, founder = stored.Generation, min(founder, cmp.Or(oldest, founder))
	current := c.Open() && l.Generation == c.ID.Gen
	switch {
	case current && c.Group && founder < c.Writer: // the group has grown
		_, err = r.ks.Put(ctx, c.key()+extensionMark+founder.String(), nil, nil)
	case c.Dormant(oldest):
		if current && c.origin == 0 && len(e.Siblings) > 0 { // many nodes have created the keyspace at once
			_, err = r.ks.Put(ctx, e.Key, e.Value, nil)
		}
	case c.Open() && l.Generation > c.ID.Gen:
		_, err = r.ks.Put(ctx, e.Key, strconv.AppendUint(nil, l.Generation, 10), nil)
	case current, !c.Open() && c.Generation < l.Generation:
		err = r.deleteAll(ctx, e.Key)
	}
	return err
}

// DeleteClaims deletes all claims on the named keyspace. A removal must do so before it writes
// its entry.
func (r *Registry) DeleteClaims(ctx context.Context, name string) error {
	if err := r.deleteAll(ctx, claimsPrefix+name+"/"); err != nil {
		return fmt.Errorf("delete the claims on keyspace %s: %w", name, err)
	}
	return nil
}

// deleteAll deletes the keys with a prefix in order, so a claim goes before its extensions.
func (r *Registry) deleteAll(ctx context.Context, prefix string) error {
	for e, err := range r.ks.List(ctx, prefix, &client.ListOptions{KeysOnly: true}) {
		if err == nil {
			_, err = r.ks.Delete(ctx, e.Key, nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Settled returns the merged entry of a keyspace, unless an unfinished anti-entropy round has
// delivered it. A round applies its deletions last, so until it ends, the registry may show a
// removal together with the claims that the removal has deleted.
func (r *Registry) Settled(ctx context.Context, name string) (l holdings.Life, ok bool) {
	e, err := r.ks.Get(ctx, name, &client.GetOptions{Siblings: true})
	if err != nil {
		return l, false
	}
	noWait, cancel := context.WithCancel(ctx)
	cancel()
	for _, sibling := range append([]client.Sibling{{Version: e.Version}}, e.Siblings...) {
		if r.ks.Await(noWait, sibling.Version.Token()) != nil {
			return l, false
		}
	}
	l, _, err = mergeEntry(e)
	return l, err == nil
}
