// Package storage is part of meshkv's engine; applications use packages node and client.
//
// It persists a node's eventual keyspaces and restores them after a
// restart or crash. For each keyspace it stores the live cells, the clock, and the
// pending removals (removals that arrived before the cells that they remove).
//
// It guarantees that:
//
//   - A [Batch] is atomic: after a crash, it is either fully present or absent.
//   - A batch is durable once Commit returns nil.
//   - Load verifies everything that it returns. A flipped bit, a missing file or a file
//     from another node makes it fail with ErrDamaged. In particular, it never returns
//     a clock without the matching cells.
//
// There are two implementations of [Store], both tested by package storagetest. One is
// in memory. The other is a write-ahead log of batches, fsynced on each commit, in
// front of a bbolt file that a background checkpoint keeps up to date. Once half of
// that file is free, the store replaces it with a compact copy.
// docs/design/storage.md explains this design.
//
// A [Writer] implements group commit on top of a Store: it combines the small changes
// of many keyspaces into few commits. Stores and Writers are safe for concurrent use.
//
// # File formats
//
// This is format version 1. The version in meshkv.db becomes 2 when the store receives its
// first annotation (see crdt.FlagAnnotation). Other versions fail with ErrFormat; a newer
// release may be able to read them. Checksums are CRC-32C. "msgpack" is the encoding of crdt.Encoder:
// compact arrays, to which later versions may append elements.
//
// The log is a sequence of segments named wal-<first>.log, where <first> is the
// sequence number of the segment's first record in 16 hex digits. Integers are
// little-endian.
//
//	segment  magic "meshkvW\n", format version u32, 0 u32, node ID zero-padded to 32 bytes,
//	         first sequence number u64, 0 u32, checksum of the preceding 60 bytes u32, records...
//	record   0xC5, kind u8 (1: batch, 2: seal), sync mark u16, payload length u32, sequence number u64
//	         (from 1 over the lifetime of the directory), checksum of the stored payload u32,
//	         checksum of the preceding 20 bytes u32, payload, 0xEE.
//	         The payload is XORed with a pattern derived from the sequence number.
//	         The sync mark counts the earlier records that were not durable when this one was
//	         written; 65535 means at least as many. Versions before 0.6 write 0, and ignore it.
//	batch    msgpack [HLC bound, [[name, [cell…], [dropped dot…], [clock entry…], [pending dot…],
//	         [no longer pending dot…], reset]…]]. If reset is 1, the keyspace's previous content is
//	         deleted, and so is the keyspace itself if the element has no other changes.
//	seal     ends a segment. Its sequence number is the first of the next segment, which is durable
//	         before the seal is written.
//
// log-end is one line of text, which Load and Close replace: the node ID, the sequence number
// of the next record in decimal, and the checksum of both in hex, separated by spaces.
//
// meshkv.db is a bbolt file without a synced freelist. Integers are big-endian in keys
// and little-endian in values. Each value starts with a checksum over its bucket, key
// and content.
//
//	meta / format                    version u32, without a checksum
//	meta / position                  msgpack [node ID, next, HLC bound, keyspaces]; replay starts at record next
//	keyspaces / NAME / totals        for cells, clock and pending: count u64, wrapping sum of element hashes u64
//	… / cells / inc u64, seq u64     msgpack cell
//	… / clock / inc u64              msgpack entry; the prefix of incarnation 0 is the birth horizon
//	… / pending / inc u64, seq u64   no content
package storage
