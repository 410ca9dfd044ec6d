package consulclient

import (
	"context"
	"errors"
	"net/http"
	"path"
	"strconv"
	"strings"
)

// A Pair is a key with its value. Session is empty unless the key is a held lock.
type Pair struct {
	Key     string
	Value   []byte
	Flags   uint64
	Session string
}

// Keys returns the keys with a prefix. It fails if the token may not read the prefix, which a listing alone would not show.
func (c *Client) Keys(ctx context.Context, prefix string) (pairs []Pair, err error) {
	if err := c.probe(ctx, "kv/"+prefix+unusedName); err != nil {
		return nil, err
	}
	if err := c.Get(ctx, "kv/"+prefix, "recurse&consistent", &pairs); !errors.Is(err, errNotFound) {
		return pairs, err
	}
	return nil, nil
}

// TopLevelKeys returns the keys without a slash, and the prefixes up to the first slash of all others.
func (c *Client) TopLevelKeys(ctx context.Context) (names []string, err error) {
	if err := c.probe(ctx, "kv/"+unusedName); err != nil {
		return nil, err
	}
	if err := c.Get(ctx, "kv/", "keys&separator=/", &names); !errors.Is(err, errNotFound) {
		return names, err
	}
	return nil, nil
}

// CheckReadable fails if the token may not read a key, which a listing would then omit.
func (c *Client) CheckReadable(ctx context.Context, key string) error {
	if needsTxn(key) {
		key = path.Clean(key) // the closest name that a request can have
	}
	return c.probe(ctx, "kv/"+key)
}

// needsTxn reports whether an agent would redirect a request for the key, as it does for "a//b".
func needsTxn(key string) bool {
	return strings.TrimSuffix("/"+key, "/") != path.Clean("/"+key)
}

// PutKey writes the value and the flags of p.
func (c *Client) PutKey(ctx context.Context, p Pair) error {
	if needsTxn(p.Key) {
		return c.txn(ctx, "set", p)
	}
	_, err := c.Do(ctx, http.MethodPut, "kv/"+p.Key, "flags="+strconv.FormatUint(p.Flags, 10), p.Value)
	return err
}

// DeleteKey deletes one key.
func (c *Client) DeleteKey(ctx context.Context, key string) error {
	if needsTxn(key) {
		return c.txn(ctx, "delete", Pair{Key: key})
	}
	_, err := c.Do(ctx, http.MethodDelete, "kv/"+key, "", nil)
	return err
}

func (c *Client) txn(ctx context.Context, verb string, p Pair) error {
	return c.Put(ctx, "txn", []any{map[string]any{"KV": map[string]any{"Verb": verb, "Key": p.Key, "Value": p.Value, "Flags": p.Flags}}})
}
