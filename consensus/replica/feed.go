package replica

import (
	"bytes"
	"context"
	"slices"
	"sort"

	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/author"
)

// A note names the author of the commands that follow it in a log entry. It takes the place of a
// command, and the state machine of every version rejects it as malformed, without any effect.
// The log therefore needs no feature level for notes.
//
// A note is noteMarker, followed by the author with a length prefix.
const noteMarker = 0xc0 // nil in msgpack, where a command is an array

func appendNote(b []byte, by author.Author) []byte {
	return appendCommand(append(b, noteMarker), []byte(by.String()))
}

func parseNote(cmd []byte) (by author.Author, ok bool) {
	if !bytes.HasPrefix(cmd, []byte{noteMarker}) {
		return by, false
	}
	text, _, err := cutPrefixed(cmd[1:])
	return author.Parse(string(text)), err == nil
}

// cutNote moves the note, if any, from the request of a CallPropose to the context.
func cutNote(ctx context.Context, request []byte) (context.Context, []byte) {
	by, ok := parseNote(request)
	if !ok {
		return ctx, request
	}
	_, cmd, _ := cutPrefixed(request[1:])
	return author.With(ctx, by), cmd
}

// withNotes returns a copy of batch with a note wherever the author of a keyspace's commands changes.
func withNotes(batch []*proposal) []*proposal {
	noted := make([]*proposal, 0, len(batch)+1)
	authors := make(map[string]author.Author)
	for _, p := range batch {
		if authors[p.to.id] != p.by {
			authors[p.to.id] = p.by
			noted = append(noted, &proposal{to: p.to, cmd: appendNote(nil, p.by)})
		}
		noted = append(noted, p)
	}
	return noted
}

// attributed returns ctx with a complete author, if body can write keys.
func (r *Replica) attributed(ctx context.Context, body machine.Body) context.Context {
	switch body.(type) {
	case *machine.Txn, *machine.Run, *machine.Owned:
		if by := author.Of(ctx); by.Node == "" && r.cfg.Node != "" {
			by.Node = r.cfg.Node
			return author.With(ctx, by)
		}
	}
	return ctx
}

const (
	// maxAuthors limits the authors that a replica remembers for a future follower.
	maxAuthors = 4096
	// followChanges and followBytes limit the past changes that one call of Follow passes on.
	followChanges = 1024
	followBytes   = 4 << 20
)

// A follower receives each revision of a keyspace with its changes, which may be none.
type follower = func(rev machine.Revision, changes []*machine.Change, by author.Author)

// A feed passes the revisions of a keyspace to its follower. state.mu protects it.
type feed struct {
	follower follower         // nil if there is none
	last     machine.Revision // the last revision that the follower has
	authors  []authorFrom     // while there is no follower; oldest first
}

// An authorFrom is the author of the revisions from a given one on.
type authorFrom struct {
	revision machine.Revision
	by       author.Author
}

func (f *feed) record(res *machine.Result, by author.Author) {
	if f.follower != nil {
		if f.deliver(res.Changes, func(machine.Revision) author.Author { return by }); res.Revision > f.last && !res.Duplicate {
			f.last = res.Revision
			f.follower(f.last, nil, author.Author{})
		}
		return
	}
	if n := len(f.authors); len(res.Changes) > 0 && (n == 0 || f.authors[n-1].by != by) {
		if n == maxAuthors {
			f.authors = slices.Delete(f.authors, 0, n/2)
		}
		f.authors = append(f.authors, authorFrom{res.Changes[0].Revision, by})
	}
}

func (f *feed) rememberedAuthor(rev machine.Revision) author.Author {
	if i := sort.Search(len(f.authors), func(i int) bool { return f.authors[i].revision > rev }); i > 0 {
		return f.authors[i-1].by
	}
	return author.Author{}
}

// deliver passes whole revisions to the follower, unless it has them.
func (f *feed) deliver(changes []*machine.Change, authorOf func(machine.Revision) author.Author) {
	for len(changes) > 0 {
		rev, n := changes[0].Revision, 1
		for n < len(changes) && changes[n].Revision == rev {
			n++
		}
		if rev > f.last {
			f.last = rev
			f.follower(rev, changes[:n], authorOf(rev))
		}
		changes = changes[n:]
	}
}

// Follow passes the revisions after the given one to fn, for the node's history. It is not covered
// by the compatibility promise. fn is called while commands are applied, so it must not block.
//
// One call passes a limited number of past revisions, up to last. If these were all, following is
// true, and fn receives the future revisions too, until the replica installs a snapshot or Follow
// is called with a nil fn. The only error is machine.ErrCompacted.
func (r *Replica) Follow(after machine.Revision, fn follower) (last machine.Revision, following bool, err error) {
	s := r.state
	s.mu.Lock()
	defer s.mu.Unlock()
	f := &s.feed
	if f.follower, f.last = fn, after; fn == nil {
		return after, false, nil
	}
	for count, size := 0, 0; ; {
		changes, err := s.machine.Events(f.last+1, 1)
		if err == nil && len(changes) == 0 {
			f.authors = nil
			return f.last, true, nil
		}
		if err != nil || count >= followChanges || size >= followBytes {
			f.follower = nil
			return f.last, false, err
		}
		for _, c := range changes {
			count, size = count+1, size+c.Size()
		}
		f.deliver(changes, f.rememberedAuthor)
	}
}

// Followed reports whether a function that was passed to Follow receives the replica's revisions.
func (r *Replica) Followed() bool {
	r.state.mu.Lock()
	defer r.state.mu.Unlock()
	return r.state.feed.follower != nil
}
