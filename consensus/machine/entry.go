package machine

import "github.com/meshkv/meshkv/crdt"

// A Revision numbers the commands that changed a keyspace's keys. In a request, 0 means
// the current revision.
type Revision uint64

// A Seq numbers the changes to individual keys, consecutively from 1. Unlike a
// Revision, it is unique for each key that a command changes. Read-only replicas use it
// to identify the changes.
type Seq uint64

// A Token is a fencing token or an allocation token. Tokens increase strictly within a
// keyspace. 0 means none.
type Token uint64

// A LeaseID identifies a lease, which is also the session that locks and allocations
// are bound to. 0 means none.
type LeaseID uint64

// An Entry is one version of a key. It is shared between readers and must not be
// modified.
type Entry struct {
	Key      string
	Value    []byte
	Create   Revision // revision at which the key was last created
	Mod      Revision // revision at which this version was written
	Version  uint64   // number of puts since the key was created, starting at 1
	Lease    LeaseID
	Seq      Seq      // sequence number of the change that wrote this version
	Modified crdt.HLC // timestamp of the command that wrote this version

	// Deadline is the Time.Clock after which the key expires, or 0 if it has no TTL.
	// Expires is the same instant in Unix milliseconds.
	Deadline, Expires int64
	// Flags and LockIndex are metadata that only programs set.
	Flags, LockIndex uint64
}

// A Change is the effect of one command on one key. It is shared and must not be
// modified.
type Change struct {
	Prev     *Entry // nil if the key did not exist
	Next     *Entry // nil if the key was deleted
	Revision Revision
	Seq      Seq
	Modified crdt.HLC
	Expired  bool // the key was deleted because its TTL ended
}

// Key returns the key that changed.
func (c *Change) Key() string {
	if c.Next != nil {
		return c.Next.Key
	}
	return c.Prev.Key
}

func (e *Entry) cost() uint64 { return entryCost + uint64(len(e.Key)) + uint64(len(e.Value)) }

// Size returns the number of bytes that c counts toward the size of a response.
func (c *Change) Size() int {
	n := 0
	for _, e := range [...]*Entry{c.Prev, c.Next} {
		if e != nil {
			n += e.Size()
		}
	}
	return n
}

// Size returns the number of bytes that e counts toward the size of a result. It is an
// upper bound of the encoded size.
func (e *Entry) Size() int {
	if e.extended() {
		return 72 + 36 + len(e.Key) + len(e.Value)
	}
	return 72 + len(e.Key) + len(e.Value)
}

// extended reports whether e uses fields that ProgramLevel added.
func (e *Entry) extended() bool { return e.Deadline != 0 || e.Flags != 0 || e.LockIndex != 0 }

// entry encodes or decodes *p. When decoding, it allocates the Entry.
func (c *coder) entry(p **Entry) {
	if *p == nil {
		*p = new(Entry)
	}
	e := *p
	extended := c.extensible(8, 4, e.extended())
	c.uint((*uint64)(&e.Create), (*uint64)(&e.Mod), &e.Version, (*uint64)(&e.Lease), (*uint64)(&e.Seq), (*uint64)(&e.Modified))
	c.key(&e.Key)
	if c.bin(&e.Value, MaxValue); extended {
		c.int(&e.Deadline, &e.Expires)
		c.uint(&e.Flags, &e.LockIndex)
		c.check(e.extended() && e.Deadline >= 0)
	}
}

// A Span is the key range [Key, End). If End is empty, it is the single key Key. If End
// is "\x00", it has no upper bound. These are etcd's conventions, except that Key may
// be empty if End is set.
type Span struct {
	Key, End string
}

// unbounded is the End of a Span without an upper bound.
const unbounded = "\x00"

// Prefix returns the span of all keys that start with p.
func Prefix(p string) Span {
	for i := len(p) - 1; i >= 0; i-- {
		if p[i] < 0xff {
			return Span{p, p[:i] + string([]byte{p[i] + 1})}
		}
	}
	return Span{p, unbounded}
}

// isSingleKey reports whether s is one key rather than a range.
func (s Span) isSingleKey() bool { return s.End == "" }

// belowEnd reports whether key satisfies the upper bound of s.
func (s Span) belowEnd(key string) bool {
	switch s.End {
	case "":
		return key <= s.Key
	case unbounded:
		return true
	}
	return key < s.End
}

// Contains reports whether key is in s.
func (s Span) Contains(key string) bool { return key >= s.Key && s.belowEnd(key) }

// Prefix returns a prefix that all keys in s share.
func (s Span) Prefix() string {
	switch s.End {
	case "":
		return s.Key
	case unbounded:
		return ""
	}
	n := 0
	for n < len(s.Key) && n < len(s.End) && s.Key[n] == s.End[n] {
		n++
	}
	if n == len(s.End)-1 && n < len(s.Key) && s.Key[n]+1 == s.End[n] {
		n++ // End is the prefix with its last byte incremented
	}
	return s.Key[:n]
}

func (c *coder) span(s *Span) {
	c.bound(&s.Key)
	c.bound(&s.End)
	c.check(s.Key != "" || s.End != "")
}
