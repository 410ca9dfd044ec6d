// Package logstore is part of meshkv's engine; applications use packages node and client.
//
// It stores the Raft logs and stable values (terms and votes) of all
// groups on a node in one write-ahead journal.
//
// A [Store] is the journal. A [Group] is one Raft group's part of it, and implements
// raft.LogStore and raft.StableStore. An [Engine] is either a Store or, for comparison,
// one raft-boltdb file per group. All are safe for concurrent use.
//
// A Store uses group commit. One caller at a time commits everything that any group has
// requested since the previous commit, with one write and one fsync and without a
// timer. The location of every entry is kept in memory (12 bytes per entry).
//
// # Guarantees
//
//   - A write is on disk when it is acknowledged. After reopening, a group contains
//     exactly the acknowledged entries and values, plus at most those of one
//     unacknowledged call.
//   - A log has no gaps: it holds the entries first..last, even after an interrupted
//     write.
//   - Everything that is read is verified. A flipped bit makes Open or the read fail
//     with storage.ErrDamaged. It never yields a different or shorter log, or an older
//     vote. See "Crash recovery" for the exceptions.
//   - After a failed write, every call fails with storage.ErrFailed, because Raft must
//     not act on data that may not be on disk.
//
// # File format
//
// The journal is a directory of consecutively numbered segment files. Before a segment
// is used, it is created at its full size, filled with zeros and synced. The next
// segment is preallocated when the current one is half full. A store's first two
// segments have 1 and 4 MiB, and later ones 16 MiB, or more if a commit needs it.
// Integers are little-endian, and checksums are CRC-32C.
//
//	segment  magic, format version u32, segment number u32, store ID u64, size u64,
//	         checksum u32; frames start at byte 4096 and are aligned to 8 bytes
//	frame    one commit: header checksum u32, records checksum u32, records length
//	         u32, commit number u64, records. The header checksum also covers the
//	         store ID (a random number), the segment number and the offset
//	record   kind u8, group number u32, then by kind:
//	  state    (the group number is the next unused one) count u32; for each group:
//	           number u32, name, first u64, last u64, count u8, stable values
//	  create   name: length u8, bytes
//	  remove   nothing
//	  append   first index u64, count u32; for each entry: length u32, entry
//	  move     like append, for copies of existing entries
//	  span     first u64, last u64: the entries that remain after a deletion
//	  set      stable value: key length u16, value length u32, key, value
//	  seal     (the group number is the next segment's number)
//	  close    nothing
//	entry    checksum u32, version u8, type u8, term u64, append time i64 (Unix ns,
//	         0 if unset), extensions length u32, extensions, data. The checksum
//	         also covers the group number and the index
//
// Every segment starts with a state record, a checkpoint of all groups, which appears
// nowhere else. A full segment ends with a seal record, which is synced before the next
// segment is used, so both a missing and a surplus file are detected. Group numbers are
// never reused, so a group that is recreated under the same name sees none of the old
// data.
//
// # Reclaiming space
//
// The oldest segment is removed once all its entries are deleted. Nothing else is lost,
// because the next segment starts with a state record. When the segments before the
// current one take more than 32 MiB and more than twice their live data, the live
// entries of the oldest are copied to the end of the journal, 256 KiB per commit, and
// it is removed. Including the current and the preallocated segment, the files take at
// most 64 MiB, or 32 MiB plus twice the live data, plus whatever is appended while a
// segment is being copied.
//
// On a full disk, the next segment may not exist. A write that does not fit into the
// current segment fails with storage.ErrFull. It leaves no trace on disk or in memory,
// and the store keeps working. The end of the segment is reserved for terms, votes,
// Raft's internal entries and deletions. The store tries to create the next segment
// once per second.
//
// # Crash recovery
//
// A commit starts only after the previous one is on disk, so only the last one can be
// torn. An invalid frame that precedes a valid one is therefore damaged. The last frame
// was written over zeros, and a disk writes each 512-byte sector atomically, so an
// invalid frame that has data in all its sectors is damaged too; that includes any
// frame within a single sector. Any other invalid last frame is discarded. Close writes
// one more commit, so that the last commit with data is protected as well.
//
// Two kinds of damage cannot be distinguished from a crash. One is a last commit with a
// sector of zeros, either because the disk lost that sector after the acknowledgement,
// or because the sector was written as zeros and a bit flipped elsewhere in the commit.
// The other is any number of final commits that were entirely replaced by zeros.
package logstore
