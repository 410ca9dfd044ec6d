package placements

import (
	"context"
	"errors"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/system"
)

var (
	errMisplacedEntry = errors.New("a gossiped description of a strong keyspace is stored under the name of a different keyspace")
	errForeignEntry   = errors.New("a gossiped description of a strong keyspace comes from servers that this cluster does not use (another placement table)")
)

// ReadPublished returns the newest gossiped placement entry of a keyspace, bypassing
// the cache. It ignores entries of placement tables that this node does not use.
func (c *Cache) ReadPublished(name string) (host.Entry, error) {
	p := c.ReadKey(name)
	return p.Newest, p.Err
}

// Refresh caches the published entry of a keyspace, if there is one. An entry may have
// arrived by gossip without having been cached yet, so call Refresh when the cache
// must be up to date.
func (c *Cache) Refresh(name string) {
	if e, err := c.ReadPublished(name); err == nil {
		c.Learn(e)
	}
}

// Recall loads all gossiped placement entries into the cache. A put to a strong keyspace
// whose name is not cached would create an eventual keyspace.
func (c *Cache) Recall() {
	for _, name := range c.PublishedNames() {
		c.Refresh(name)
	}
}

// A Key summarizes the concurrent values of one published key. Each
// value is a placement entry of the same keyspace.
type Key struct {
	Newest  host.Entry // the newest value from the placement table that this node uses
	Visible host.Entry // the value that Get returns, if it is from the placement table that this node uses
	Foreign bool       // at least one value is from another placement table
	Err     error      // why Newest is not set
}

// ReadKey returns the published entries of a keyspace.
func (c *Cache) ReadKey(name string) (p Key) {
	values, err := Siblings(c.published, name)
	for i, v := range values {
		entry, parseErr := host.ParseEntry(v)
		if parseErr == nil && entry.Keyspace.Name != name {
			parseErr = errMisplacedEntry
		}
		if parseErr != nil {
			c.drops.Add("strong_malformed")
			err = errors.Join(err, parseErr)
			continue
		}
		if !c.Admit(entry) {
			p.Foreign, err = true, errors.Join(err, errForeignEntry)
			continue
		}
		if i == 0 {
			p.Visible = entry
		}
		if entry.After(p.Newest) {
			p.Newest = entry
		}
	}
	if p.Newest.Revision == 0 {
		p.Err = err
	}
	return p
}

// Siblings returns all concurrent values of a key, the visible one first.
func Siblings(ks *keyspace.Keyspace, key string) ([][]byte, error) {
	e, err := ks.Get(context.Background(), key, &client.GetOptions{Siblings: true})
	if err != nil {
		return nil, err
	}
	values := [][]byte{e.Value}
	for _, s := range e.Siblings {
		values = append(values, s.Value)
	}
	return values, nil
}

// PublishedNames returns the names of the keyspaces that have a published entry.
func (c *Cache) PublishedNames() (names []string) {
	for e, err := range c.published.List(context.Background(), "", &client.ListOptions{KeysOnly: true}) {
		if err != nil {
			break // unreachable: List fails only if its context is done
		}
		if !system.IsMirror(e.Key) { // mirrors keep their own keys in the same keyspace
			names = append(names, e.Key)
		}
	}
	return names
}
