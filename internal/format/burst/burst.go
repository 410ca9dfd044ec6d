// Package burst groups the changes in a history into bursts, and formats the command that undoes
// each. The CLI and the web UI share it.
package burst

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// maxPause is the longest time between two changes of one burst.
const maxPause = time.Second

// separators end a directory in a key.
const separators = "/:"

// A Burst is a series of puts or of deletes that one client has made at one node without a pause.
// If a named client deletes keys and writes them again, both series form one burst.
type Burst struct {
	Count       int // of changes
	Deletes     bool
	First, Last time.Time
	Summary     string   // what was changed and by whom, as printable text
	Command     string   // the shell command that undoes the burst
	Samples     []Sample // the newest changes, if the Grouper has Describe

	author author
	prefix string // of all keys
	oneKey bool
	late   bool // some change has arrived late
	wide   bool // the keys are in several top-level directories
	index  int  // ascending from the newest burst

	created map[string]bool // up to maxCreated keys that the puts of a named client have created
	partner *Burst          // the puts that rewrite these deletes, or the reverse
	deleted int             // how many changes of a merged burst are deletes

	skipped  int         // how many changes an undo is known to skip
	obstacle undo.Reason // why it skips the oldest of them
}

// A Sample describes one change. It has no reference to the values, which may be large.
type Sample struct {
	Key  string
	Diff []string
}

const (
	maxCreated = 1000
	maxSamples = 3
)

// IsExpiry reports whether c is the end of a key's TTL. It belongs to no burst.
func IsExpiry(c client.PastChange) bool {
	timed := c.Old != nil && !c.Old.Expires.IsZero()
	return c.New == nil && timed && !c.Time.Before(c.Old.Expires)
}

// isBookkeeping reports whether c changes one of the maps that describe the keys of a Consul prefix.
// It belongs to no burst: a map spans unrelated keys, and the undo of a key reverts its flags.
func isBookkeeping(c client.PastChange) bool {
	return c.Key == managed.ConsulFlagsKey || c.Key == managed.ConsulCopiesKey
}

type author struct {
	node, client string
	deletes      bool
}

// Applications that share a node and have no client name differ only in their keys. A burst
// therefore stays within one top-level directory, unless a single write spans several.
type place struct {
	author
	directory string
}

// A Grouper takes changes, newest first. It keeps a bounded number of bursts: the newest and the
// largest.
type Grouper struct {
	// Describe, if set, returns the Diff of a Sample.
	Describe func(client.PastChange) []string

	keyspace string
	limit    int
	bursts   []*Burst
	started  int
	oldest   time.Time // of all changes
	// No undo reverts the changes from removed until restored. removed is zero if that includes all earlier ones.
	removed, restored time.Time
	byPlace           map[place]*Burst
	byAuthor          map[author]*Burst // the burst that each author has started last
}

// NewGrouper returns a Grouper for the changes of a keyspace that reports up to limit bursts.
func NewGrouper(keyspace string, limit int) *Grouper {
	return &Grouper{keyspace: keyspace, limit: limit, byPlace: make(map[place]*Burst), byAuthor: make(map[author]*Burst)}
}

// Add takes the next older change, and returns how many changes its burst has now.
func (g *Grouper) Add(c client.PastChange) int {
	if b := g.Extend(c); b != nil {
		return b.Count
	} else if IsExpiry(c) || isBookkeeping(c) || c.RemovesKeyspace {
		return 0
	}
	if g.started++; g.started%(4*g.limit) == 0 {
		g.prune()
	}
	at := placeOf(c)
	b := &Burst{Deletes: at.deletes, Last: c.Time.UTC(), author: at.author, prefix: c.Key, oneKey: true, index: g.started}
	g.add(b, c)
	g.bursts, g.byPlace[at], g.byAuthor[at.author] = append(g.bursts, b), b, b
	return 1
}

// Extend is like Add, but starts no burst. It returns the burst of c, or nil.
func (g *Grouper) Extend(c client.PastChange) *Burst {
	g.oldest = c.Time
	if g.restored.IsZero() && (c.RestoresKeyspace || c.RemovesKeyspace) {
		g.restored = c.Time
	}
	if c.RemovesKeyspace {
		g.removed = c.Time
		return nil
	}
	if IsExpiry(c) || isBookkeeping(c) {
		return nil
	}
	at := placeOf(c)
	b := g.byPlace[at]
	if b == nil || !g.isOpen(b) {
		if b = g.byAuthor[at.author]; b == nil || !g.isOpen(b) || !b.wide && !b.First.Equal(c.Time) {
			return nil
		}
		b.wide = true
	}
	g.add(b, c)
	return b
}

func placeOf(c client.PastChange) place {
	return place{author{c.Origin, c.Client, c.New == nil}, c.Key[:strings.IndexAny(c.Key, separators)+1]}
}

func (g *Grouper) add(b *Burst, c client.PastChange) {
	b.oneKey, b.late = b.oneKey && c.Key == b.prefix, b.late || c.Late
	b.Count, b.First, b.prefix = b.Count+1, c.Time.UTC(), commonPrefix(b.prefix, c.Key)
	if reason := obstacle(c); reason != "" {
		b.skipped, b.obstacle = b.skipped+1, reason
	}
	if g.Describe != nil && len(b.Samples) < maxSamples {
		b.Samples = append(b.Samples, Sample{c.Key, g.Describe(c)})
	}
	switch {
	case c.Client == "" || b.partner != nil: // without a name, the puts may be those of a healthy writer
	case b.Deletes:
		at := placeOf(c)
		at.deletes = false
		if puts := cmp.Or(g.byPlace[at], g.byAuthor[at.author]); puts != nil && puts.partner == nil && puts.created[c.Key] {
			b.partner, puts.partner, puts.created = puts, b, nil
		}
	case c.Old == nil && b.created == nil:
		b.created = map[string]bool{c.Key: true}
	case c.Old == nil && len(b.created) < maxCreated:
		b.created[c.Key] = true
	}
}

// obstacle says why an undo would skip c, as far as c shows that.
func obstacle(c client.PastChange) undo.Reason {
	for _, v := range []*client.PastValue{c.Old, c.New} {
		switch {
		case v == nil:
		case v.Type == client.TypeLog:
			return undo.Log
		case v.Type == client.TypeBounded:
			return undo.Bounded
		case v.Ephemeral && v.Type == client.TypeRegister:
			return undo.Bound
		}
	}
	return managed.ClassifyEventual(c.Key).Obstacle(managed.Repair{Source: managed.History}, managed.ActionOf(c.New != nil, c.Old != nil))
}

func commonPrefix(a, b string) string {
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	return a[:same]
}

// merged returns a copy of b that includes its partner, unless the puts began before the deletes.
func (b *Burst) merged() Burst {
	puts, deletes := b, b.partner
	if b.Deletes {
		puts, deletes = deletes, puts
	}
	if b.partner == nil || puts.First.Before(deletes.First) {
		return *b
	}
	m := *puts
	m.Count, m.deleted, m.First = puts.Count+deletes.Count, deletes.Count, deletes.First
	m.late = puts.late || deletes.late
	m.skipped, m.obstacle = puts.skipped+deletes.skipped, cmp.Or(puts.obstacle, deletes.obstacle)
	m.prefix, m.oneKey = commonPrefix(puts.prefix, deletes.prefix), puts.oneKey && deletes.oneKey
	if deletes.Last.After(m.Last) {
		m.Last = deletes.Last
	}
	return m
}

func (g *Grouper) isOpen(b *Burst) bool { return b.First.Sub(g.oldest) <= maxPause }

// Open reports whether older changes may still belong to one of the bursts.
func (g *Grouper) Open() bool { return slices.ContainsFunc(g.bursts, g.isOpen) }

// prune forgets the bursts that have ended and will not be reported.
func (g *Grouper) prune() {
	chosen := g.choose()
	g.bursts = slices.DeleteFunc(g.bursts, func(b *Burst) bool { return !g.isOpen(b) && !slices.Contains(chosen, b) })
	maps.DeleteFunc(g.byPlace, func(_ place, b *Burst) bool { return !g.isOpen(b) })
	maps.DeleteFunc(g.byAuthor, func(_ author, b *Burst) bool { return !g.isOpen(b) })
}

// choose returns the newest and the largest bursts, newest first.
func (g *Grouper) choose() []*Burst {
	chosen := slices.Clone(g.bursts)
	slices.SortStableFunc(chosen[min(len(chosen), g.limit/2):], func(a, b *Burst) int { return cmp.Compare(b.Count, a.Count) })
	chosen = chosen[:min(len(chosen), g.limit)]
	slices.SortFunc(chosen, func(a, b *Burst) int { return cmp.Compare(a.index, b.index) })
	return chosen
}

// Bursts returns the newest and the largest bursts, newest first. last is the last page of changes
// that g has taken.
func (g *Grouper) Bursts(last client.Past) []Burst {
	bursts := []Burst{}
	for _, chosen := range g.choose() {
		b := chosen.merged()
		cancelsOut := !b.First.After(g.restored) && !b.Last.Before(g.removed)
		if cancelsOut || slices.ContainsFunc(bursts, func(listed Burst) bool { return listed.index == b.index }) {
			continue
		}
		switch end := strings.LastIndexAny(b.prefix, separators) + 1; {
		case b.oneKey:
		case end > 0:
			b.prefix = b.prefix[:end]
		default: // an empty prefix would also select the changes in all directories
			b.prefix = strings.TrimRight(b.prefix, string(utf8.RuneError)) // part of a character
		}
		b.Summary, b.Command = b.summary(), b.command(g.keyspace, last.Node)
		if b.First.Sub(last.At) <= maxPause || last.Next != "" && g.isOpen(chosen) {
			b.Summary += "; it may have started earlier"
		}
		bursts = append(bursts, b)
	}
	return bursts
}

func (b *Burst) summary() string {
	count := func(n int, noun string) string {
		if n > 1 {
			noun += "s"
		}
		return display.Thousands(n) + " " + noun
	}
	text := count(b.Count-b.deleted, "put")
	if b.Deletes {
		text = count(b.Count, "delete")
	} else if b.deleted > 0 {
		text = count(b.deleted, "delete") + " and " + text
	}
	if b.oneKey {
		text += " of " + b.prefix
	} else if b.prefix != "" {
		text += " under " + b.prefix
	}
	if took := b.Last.Sub(b.First); took >= time.Second {
		text += " in " + display.Duration(took)
	}
	if b.author.client != "" {
		text += " by " + b.author.client
	}
	if b.author.node != "" {
		text += " at " + b.author.node
	}
	if b.late {
		text += "; arrived late, so the command may also revert earlier writes to these keys (if you know when the mistake began, pass that time to --since instead)"
	}
	if b.skipped > 0 {
		text += "; undo skips " + count(b.skipped, "change") + " (" + string(b.obstacle) + ")"
	}
	return display.Printable(text)
}

// command names the node that has the history, because each node records a change at another time.
func (b *Burst) command(keyspace, node string) string {
	words := []string{"meshkv", "undo", keyspace + "/" + b.prefix}
	if b.oneKey {
		words = append(words, "--exact")
	}
	words = append(words, "--since", display.Timestamp(b.First)+"@"+node, "--until", display.Timestamp(b.Last))
	if b.Deletes {
		words = append(words, "--deletes")
	}
	if b.late {
		words = append(words, "--late")
	}
	if b.author.client != "" {
		words = append(words, "--client", b.author.client)
	}
	if b.author.node != "" {
		words = append(words, "--node", b.author.node)
	}
	for i, word := range words {
		words[i] = display.ShellQuote(word)
	}
	return strings.Join(words, " ")
}
