package storage

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"math/bits"
	"slices"
)

// This file finds the roots of the B+trees in a damaged bbolt file. Each transaction writes a new root
// page, and then one of the two meta pages, which has this layout after its page header:
//
//	magic u32, version u32, page size u32, flags u32, root page u64, sequence u64,
//	freelist page u64, high-water mark u64, transaction u64, FNV-1a of the preceding fields u64
const (
	metaPageSizeAt    = 8
	metaRootAt        = 16
	metaTransactionAt = 48
	metaChecksumAt    = 56

	minPageSize, maxPageSize = 1 << 10, 1 << 24
	// maxFoundRoots bounds the trees that a salvage reads besides those of the meta pages.
	maxFoundRoots = 8
)

// A treeRoot is the root page of the file after one transaction.
type treeRoot struct {
	id, pageSize uint64
	transaction  uint64 // only known from a meta page
}

// A pageSurvey describes the pages of a file, whether they are in use or free.
type pageSurvey struct {
	metas   []treeRoot      // the roots of the intact meta pages, newest first
	roots   []treeRoot      // the pages that look like roots
	buckets map[string]bool // the names of nested buckets, which include those of keyspaces
}

// surveyPages reads the header of every page. It needs no page size, because a page has its own ID.
func surveyPages(ctx context.Context, data []byte) pageSurvey {
	s := pageSurvey{buckets: make(map[string]bool)}
	for at := 0; at+minPageSize <= len(data) && ctx.Err() == nil; at += minPageSize {
		_ = catchFaults("", func() error { // the survey skips an unreadable sector
			s.addMeta(data[at:], uint64(at))
			s.addLeaf(data[at:], uint64(at))
			return nil
		})
	}
	slices.SortFunc(s.metas, func(a, b treeRoot) int { return cmp.Compare(b.transaction, a.transaction) })
	return s
}

func isPageSize(n uint64) bool {
	return n >= minPageSize && n <= maxPageSize && bits.OnesCount64(n) == 1
}

// addMeta records the meta page that b may start with. at is the offset of b in the file.
func (s *pageSurvey) addMeta(b []byte, at uint64) {
	meta := b[pageHeaderSize:]
	pageSize := uint64(binary.NativeEndian.Uint32(meta[metaPageSizeAt:]))
	if !isPageSize(pageSize) || at != 0 && at != pageSize {
		return
	}
	sum := fnv.New64a()
	sum.Write(meta[:metaChecksumAt])
	if sum.Sum64() != binary.NativeEndian.Uint64(meta[metaChecksumAt:]) {
		return
	}
	s.metas = append(s.metas, treeRoot{
		id:          binary.NativeEndian.Uint64(meta[metaRootAt:]),
		pageSize:    pageSize,
		transaction: binary.NativeEndian.Uint64(meta[metaTransactionAt:]),
	})
}

// addLeaf records the leaf page that b may start with. at is the offset of b in the file.
func (s *pageSurvey) addLeaf(b []byte, at uint64) {
	id := binary.NativeEndian.Uint64(b)
	if id < firstTreePage || at%id != 0 || !isPageSize(at/id) {
		return
	}
	p, err := new(pageCheck).parse(id, b)
	if err != nil || p.flags != leafPage {
		return
	}
	for i := range p.count {
		flags, key, _, ok := p.leafElement(i)
		if !ok || flags != bucketElement || len(key) > minPageSize {
			continue
		}
		s.buckets[string(key)] = true
		if p.count == 2 && i == 1 && bytes.Equal(key, bucketMeta) {
			s.roots = append(s.roots, treeRoot{id: id, pageSize: at / id})
		}
	}
}

// A logStart describes the oldest record that the write-ahead log should have.
type logStart struct {
	first  uint64 // 0 if there is no segment
	nodeID string // empty if it is unknown
}

// continues reports whether the log has all changes since the checkpoint at p.
func (l logStart) continues(p position) bool {
	return l.first != 0 && p.next >= l.first && (l.nodeID == "" || l.nodeID == p.nodeID)
}

// readBestTree returns the readable content of the tree that is the best base for replaying the log.
//
// The newest meta page normally points to it. A root that no meta page points to may be in a free page,
// and lead to deleted values. It qualifies only if the log continues it, because the log then has their
// deletions. The older meta page is one transaction behind. If that transaction has completed a
// checkpoint, it has changed no cell.
func readBestTree(ctx context.Context, data []byte, s *pageSurvey, log logStart) (best *remains, err error) {
	best = newLostRemains()
	for i, root := range slices.Concat(s.metas, log.qualified(data, s)) {
		r, err := readTree(ctx, data, root)
		if err != nil {
			return nil, err
		}
		r.continued = log.continues(position{nodeID: r.nodeID, next: r.next})
		r.mayBeStale = i > 0 || len(s.metas) < 2
		if i == 0 || r.betterThan(best) {
			best = r
		}
		if !r.mayBeStale && r.next != 0 && !r.lacksBuckets {
			break
		}
	}
	return best, nil
}

// qualified returns the roots that no meta page points to and that the log continues, newest first.
func (l logStart) qualified(data []byte, s *pageSurvey) (roots []treeRoot) {
	next := make(map[treeRoot]uint64)
	for _, root := range s.roots {
		isKnown := slices.ContainsFunc(s.metas, func(m treeRoot) bool { return m.id == root.id })
		p, _, err := newPageWalk(data, root).root(root.id)
		if !isKnown && (err == nil && l.continues(p) || errors.Is(err, ErrFormat)) { // readTree reports the format
			next[root] = p.next
			roots = append(roots, root)
		}
	}
	slices.SortStableFunc(roots, func(a, b treeRoot) int { return cmp.Compare(next[b], next[a]) })
	return roots[:min(len(roots), maxFoundRoots)]
}

// betterThan compares the contents of two trees.
func (r *remains) betterThan(other *remains) bool {
	switch {
	case r.lacksBuckets != other.lacksBuckets:
		return other.lacksBuckets
	case r.continued != other.continued:
		return r.continued
	case r.next != other.next:
		return r.next > other.next
	}
	return r.unreadable() < other.unreadable()
}

// unreadable counts the elements that the totals of the keyspaces include, but that were not read.
func (r *remains) unreadable() (n uint64) {
	for _, ks := range r.keyspaces {
		if ks.got != ks.want {
			n += 1 + ks.want.cells.count - min(ks.want.cells.count, ks.got.cells.count)
		}
	}
	return n
}
