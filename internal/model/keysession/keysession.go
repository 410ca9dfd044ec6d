// Package keysession derives the session ID of a strong key that has a TTL.
//
// Such a key needs no lease session, but version 0.2 gave it one, and programs renew or
// revoke the key through that session. The key therefore reports an ID that is computed from
// its name and version, and costs nothing until it is used: the first keep-alive creates a
// lease session with that ID, and attaches the key to it.
//
// The native protocol does not carry these IDs, because the backups and exports of version
// 0.3 would omit every key that has a session.
package keysession

import (
	"encoding/binary"
	"hash/fnv"
)

// An ID consists of tag and a hash of hashBits bits. Generated lease IDs stay far below it.
const (
	tag      = 0x4b54
	hashBits = 48
)

// ID returns the session ID of the key that was last modified at the revision mod.
func ID(key string, mod uint64) uint64 {
	var revision [8]byte
	binary.BigEndian.PutUint64(revision[:], mod)
	h := fnv.New64a()
	h.Write([]byte(key))
	h.Write(revision[:])
	return tag<<hashBits | h.Sum64()&(1<<hashBits-1)
}

// Is reports whether id can be a result of [ID]. An etcd client can also choose such an ID.
func Is(id uint64) bool { return id>>hashBits == tag }
