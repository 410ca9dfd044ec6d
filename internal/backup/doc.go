// Package backup saves a cluster to a file and restores it, for the meshkv command and for
// an embedded node. A backup covers keys of every type, settings, pools and security records.
//
// [Save] and [Restore.Run] reach the cluster only through the client.Caller of a [bulk.Conn].
// [Writer] and [Read] implement the file format.
//
// # File format
//
// A file starts with the line "meshkv-backup/3", followed by frames as in the native protocol
// (package client/wire). A frame has a 4-byte big-endian header, whose lower 24 bits are the payload
// length and whose first byte is the complement of the XOR of the other three; the CRC-32C of header
// and payload, 4 bytes, big-endian; and the payload. The payload is a msgpack array of the frame's
// sequence number, its kind and its body. A reader thus detects and locates any frame that is
// changed, missing, duplicated or moved.
//
//	1  head      JSON: the node, version and time of the backup
//	2  keyspace  JSON: name, mode and settings. Changes, pools and an end follow
//	3  changes   msgpack array, sorted by key. Each change is an array of verb, key, path, value, n,
//	             bound, to, ttl, ephemeral and, optionally, the expiry in Unix nanoseconds. Verbs are
//	             numbered from 1, in the order of docs/reference/http.md for /v1/update. A strong keyspace
//	             has only puts, whose n and bound are the key's flags and lock index
//	4  end       JSON: the number of keys and changes in the keyspace
//	5  last      JSON: the totals. Without this frame the file is truncated
//	6  pool      JSON: a pool and some of its blocks; a large pool takes several frames
//	7  missing   JSON: a keyspace that could not be saved. It replaces the end of an open keyspace
//	8  security  the records of a client.SecurityPage
//
// In an eventual keyspace, the array of a frame of changes or of an end may have a fourth element, which
// version 0.5 ignores: records of package provenance. Those of the end include the summary.
//
// The earlier formats are still read. In format 2, the keys of a strong keyspace have no expiry and
// no metadata, and at most 1 KiB. Format 1, written by version 0.2, also has only kinds 1 to 5.
//
// Applying a keyspace's changes recreates its keys. A frame of changes fits into one Update, unless a
// single value is larger. A reader rejects unknown kinds, because it could not restore them.
package backup
