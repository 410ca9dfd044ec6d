package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// An Eraser is what [Store.Erase] needs of a [client.Client].
type Eraser interface {
	client.PastReader
	Erase(ctx context.Context, keyspace, key string) (client.Erasure, error)
	Erasure(ctx context.Context, keyspace, key string) (client.Erasure, error)
}

// Erased describes the outcome of [Store.Erase].
type Erased struct {
	Push        string   // the push that removes the path from the hosts, unless the directory has no complete one
	Rewritten   int      // the number of retained pushes that had the path
	Keys        []string // the keys whose past values the nodes are now erasing
	Unreachable []string // the hosts that have not confirmed Push
	Unsearched  error    // why deleted pushes may still have the path
}

// An erasure is one run of [Store.Erase].
type erasure struct {
	*Store
	eraser Eraser
	path   string
	opts   PublishOptions
	Erased
	quoting map[string]bool // the keys of records whose command output may quote the path
	orphans []plan.Hash     // the other chunks of deleted pushes among those records, which no later erasure could find
	strays  []string        // the keys of chunks that an earlier run has erased, and a host has uploaded again

	rest   map[string]plan.Index // by the ID of each retained push that has the path: its other files
	doomed map[plan.Hash]bool    // the chunks of the path
	needed map[plan.Hash]string  // the chunks of the other retained files, each with one of their paths
}

// Erase removes a file or subdirectory from the hosts and from all pushes, and makes the nodes erase
// its contents. It changes no earlier push until the reachable hosts run without the path.
func (s *Store) Erase(ctx context.Context, eraser Eraser, path string, o PublishOptions) (Erased, error) {
	e := &erasure{Store: s, eraser: eraser, path: path, opts: o, quoting: make(map[string]bool), rest: make(map[string]plan.Index), doomed: make(map[plan.Hash]bool), needed: make(map[plan.Hash]string)}
	snap, err := s.wholeSnapshot(ctx)
	if err == nil {
		err = checkLivePushes(snap)
	}
	if err == nil {
		err = e.search(ctx, snap)
	}
	if err == nil && len(e.Keys) > 0 { // this spares the current value, and so only tests the permission
		err = e.erasePast(ctx, e.Keys[0])
	}
	if err == nil {
		err = e.removeFromHosts(ctx, snap.Pushes)
	}
	if err != nil {
		return e.Erased, fmt.Errorf("%s was not erased: %w", path, err)
	}
	// The records go last, so that a repetition finds what they refer to. Until then, a host may
	// upload a chunk or report its output again.
	if err = e.eraseContents(ctx); err == nil {
		err = e.rewritePushes(ctx)
	}
	if err == nil {
		err = e.eraseLateWrites(ctx)
	}
	e.Keys = slices.Concat(e.Keys, e.strays, slices.Sorted(maps.Keys(e.quoting)))
	if err != nil {
		return e.Erased, fmt.Errorf("%s is only partly erased: %w; repeat the command", path, err)
	}
	return e.Erased, nil
}

// checkLivePushes fails if a host runs a push that the node lacks, as after the restore of a backup. An erasure pushes
// the node's current files, and so would revert that push.
func checkLivePushes(snap Snapshot) error {
	h, ahead := snap.hostAhead()
	if !ahead {
		return nil
	}
	text := fmt.Sprintf("host %s runs push %s, which this node does not have; repeat the command in a minute, and if a restore has lost that push, first push the directory again", h.Name, h.Live)
	return &usererr.Error{Text: text, Cause: client.ErrConflict}
}

// eraseContents erases the chunks of the path, and the output that may quote them.
func (e *erasure) eraseContents(ctx context.Context) error {
	for _, key := range e.Keys {
		if err := e.delete(ctx, key); err != nil {
			return err
		}
		if err := e.erasePast(ctx, key); err != nil {
			return err
		}
	}
	return e.eraseOutput(ctx)
}

// eraseOutput erases what failed commands have printed, from withdrawn pushes and from all reports.
func (e *erasure) eraseOutput(ctx context.Context) error {
	snap, err := e.Snapshot(ctx)
	for _, h := range snap.reports() {
		key := e.addr.reportKey(h.Name)
		e.quoting[key] = true
		if h.Format != 0 && h.Reason+h.Unhealthy+h.Warning != "" { // a running host writes again what still applies
			h.Reason, h.Unhealthy, h.Warning = "", "", ""
			err = errors.Join(err, e.put(ctx, key, h.Encode(), &client.PutOptions{TTL: reportTTL, HideSiblings: true}))
		}
	}
	for _, p := range snap.Pushes {
		if _, hasPath := e.rest[p.ID]; hasPath && p.Reason != "" {
			e.quoting[e.addr.pushKey(p.ID)] = true
			p.Reason, p.Revision = "erased", p.Revision+1
			err = errors.Join(err, e.putPush(ctx, p))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(e.quoting)) {
		if err == nil {
			err = e.erasePast(ctx, key)
		}
	}
	return err
}

func (e *erasure) erasePast(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, e.timeout)
	defer cancel()
	_, err := e.eraser.Erase(ctx, e.addr.Keyspace, key)
	return err
}

// search finds the pushes and the chunks that have the path.
func (e *erasure) search(ctx context.Context, snap Snapshot) error {
	for _, p := range snap.Pushes {
		if err := e.searchPush(ctx, p); err != nil {
			return err
		}
	}
	if err := e.searchHistory(ctx); err != nil && !e.historyIsOff(ctx) {
		e.Unsearched = unavailablef("deleted pushes may still have %s, because the keyspace's history cannot be searched: %v; repeat the command, or erase the whole history with 'meshkv keyspace set %s --history 0'", e.path, err, e.addr.Keyspace)
	}
	if len(e.rest)+len(e.doomed) == 0 && e.Unsearched != nil {
		return e.Unsearched
	}
	repeated := slices.ContainsFunc(snap.Erasures, func(earlier plan.Erasure) bool { return earlier.Path == e.path })
	if len(e.rest)+len(e.doomed) == 0 && !repeated {
		return &usererr.Error{Text: fmt.Sprintf("no push of %s has that path; give it relative to the pushed directory", e.addr), Cause: client.ErrNotFound}
	}
	for _, h := range e.orphans {
		if _, shared := e.needed[h]; !shared {
			e.doomed[h] = true
		}
	}
	twins := make(map[string]bool)
	for _, h := range slices.Sorted(maps.Keys(e.doomed)) {
		if name, shared := e.needed[h]; shared {
			twins[name] = true
		} else {
			e.Keys = append(e.Keys, e.addr.chunkKey(h))
		}
	}
	if len(twins) > 0 {
		e.opts.Progress("warning: these files have had the same contents, which stay until you erase them too: " + plan.ListNames(slices.Sorted(maps.Keys(twins))))
	}
	if repeated {
		return e.searchStrays(ctx, snap.Pushes)
	}
	return nil
}

func (e *erasure) searchPush(ctx context.Context, p plan.Push) error {
	if p.StateAt(time.Now()) == plan.Staged {
		return &usererr.Error{Text: fmt.Sprintf("push %s is still in its stages; try again when it has ended", p.ID), Cause: client.ErrConflict}
	}
	index, err := e.fetchIndex(ctx, make(plan.Chunks), p)
	if err != nil {
		return fmt.Errorf("read push %s: %w", p.ID, err)
	}
	rest := e.doom(index)
	if len(rest.Files) < len(index.Files) {
		e.rest[p.ID] = rest
	}
	for _, f := range rest.Files {
		for _, h := range f.Chunks {
			e.needed[h] = f.Path
		}
	}
	return nil
}

// doom records the chunks that the path has in an index, and returns the other files.
func (e *erasure) doom(index plan.Index) plan.Index {
	rest, removed := index.Without(e.path)
	for _, h := range removed.Hashes() {
		e.doomed[h] = true
	}
	return rest
}

// searchHistory covers the pushes that garbage collection or an interrupted erasure has deleted.
func (e *erasure) searchHistory(ctx context.Context) (failure error) {
	ctx, cancel := context.WithTimeout(ctx, max(e.timeout, e.opts.Wait))
	defer cancel()
	for o := (client.PastOptions{Moment: client.Moment{At: time.Unix(1, 0)}}); ; {
		page, err := e.eraser.ChangesSince(ctx, e.addr.Keyspace, e.addr.pushKey(""), o)
		for _, c := range page.Changes {
			if c.New == nil {
				failure = cmp.Or(failure, e.searchDeleted(ctx, c, client.Moment{At: c.Time.Add(-time.Millisecond), Node: page.Node}))
			}
		}
		if o.Cursor = page.Next; o.Cursor == "" {
			return cmp.Or(err, failure)
		}
	}
}

func (e *erasure) historyIsOff(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, e.timeout)
	defer cancel()
	info, err := e.ks.Info(ctx)
	return err == nil && info.Settings.HistoryRetention() == 0
}

// searchDeleted searches the push that a change has deleted. It reads past values only if it must, because that fails
// in a gap of the history.
func (e *erasure) searchDeleted(ctx context.Context, deletion client.PastChange, when client.Moment) error {
	if deletion.Old == nil {
		return nil
	}
	key := deletion.Key
	p, err := plan.DecodePush(deletion.Old.Value)
	if err != nil {
		if _, unknown := e.eraser.Erasure(ctx, e.addr.Keyspace, key); unknown == nil {
			return nil // eraseOutput has erased this record
		}
		return err
	}
	chunks := make(plan.Chunks)
	for i := 0; i < len(p.Index) && err == nil; i++ {
		if h := p.Index[i]; e.fetch(ctx, chunks, []plan.Hash{h}) != nil {
			chunks[h], err = e.readPast(ctx, e.addr.chunkKey(h), when)
		}
	}
	if err != nil {
		return err
	}
	index, err := plan.DecodeIndex(chunks.Join(p.Index))
	if err != nil {
		return err
	}
	if rest := e.doom(index); len(rest.Files) < len(index.Files) && p.Reason != "" {
		e.quoting[key] = true
		e.orphans = append(e.orphans, rest.Hashes()...)
	}
	return nil
}

func (e *erasure) readPast(ctx context.Context, key string, when client.Moment) ([]byte, error) {
	past, err := e.eraser.GetAt(ctx, e.addr.Keyspace, key, when)
	if err != nil || past.Entry == nil {
		return nil, cmp.Or(err, errMissingChunk)
	}
	return past.Entry.Value, nil
}

// removeFromHosts pushes the current files without the path.
func (e *erasure) removeFromHosts(ctx context.Context, pushes plan.History) error {
	current, ok := pushes.Current()
	if !ok {
		return nil
	}
	index, err := e.fetchIndex(ctx, make(plan.Chunks), current)
	if err != nil {
		return err
	}
	if index = e.doom(index); len(index.Files) == 0 {
		return errors.New("the current push has no other file; push a directory without the path first")
	}
	content, err := e.contentOf(ctx, index)
	if err != nil {
		return err
	}
	content.excludes = current.Excludes
	draft, err := e.Prepare(ctx, content, DraftOptions{})
	if err != nil {
		return err
	}
	for _, p := range draft.snap.Pushes {
		if _, searched := pushes.Find(p.ID); !searched {
			return &usererr.Error{Text: fmt.Sprintf("push %s has arrived meanwhile; repeat the command", p.ID), Cause: client.ErrConflict}
		}
	}
	for _, c := range draft.Changes {
		e.opts.Progress("removing " + c.Path)
	}
	draft.record.Erased = e.path
	draft.Unchanged = e.isPublished(draft.snap)
	result, err := e.Publish(ctx, draft, e.opts)
	if errors.As(err, new(rejectedError)) && !draft.Unchanged {
		err = fmt.Errorf("%w; first push files that work without the path", err)
		rejected := result.Push
		rejected.Erased, rejected.Revision = "", rejected.Revision+1 // or the hosts would erase the path with their next push
		if undoErr := errors.Join(e.putPush(ctx, rejected), e.pushAgain(ctx, current, rejected)); undoErr != nil {
			return fmt.Errorf("%w; pushing the former files again has failed too: %w", err, undoErr)
		}
		return err
	}
	e.Push = result.Push.ID
	for _, h := range draft.snap.Hosts {
		if !slices.Contains(result.Applied, h.Name) {
			e.Unreachable = append(e.Unreachable, h.Name)
		} else if h.Node == "" {
			e.opts.Progress(h.Name + " runs version 0.5, so check its DIR/.meshkv/edited for saved copies")
		}
	}
	if err != nil {
		return err
	}
	if err := e.put(ctx, e.addr.erasureKey(e.path), result.Push.Erasure().Encode(), &client.PutOptions{Durable: true, HideSiblings: true}); err != nil {
		return err
	}
	e.printWarnings(ctx, result.Applied)
	return nil
}

// printWarnings prints the warnings of some hosts, which may name a copy that the erasure must not delete.
func (e *erasure) printWarnings(ctx context.Context, hosts []string) {
	snap, err := e.Snapshot(ctx)
	if err != nil {
		e.opts.Progress("warning: cannot read the warnings of the hosts; see 'meshkv files status': " + err.Error())
	}
	for _, h := range snap.Hosts {
		if h.Warning != "" && slices.Contains(hosts, h.Name) {
			e.opts.Progress("warning from " + h.Name + ": " + h.Warning)
		}
	}
}

// isPublished reports whether the newest push has already erased the path, and no host needs another attempt.
func (e *erasure) isPublished(snap Snapshot) bool {
	failed := slices.ContainsFunc(snap.Hosts, func(h plan.Host) bool { return h.Failed })
	return len(e.rest) == 0 && len(snap.Pushes) > 0 && snap.Pushes[0].Erased == e.path && !failed
}

// pushAgain makes the files of p current again, so that new hosts do not meet a rejected push. It does
// nothing if a newer push has replaced that one.
func (e *erasure) pushAgain(ctx context.Context, p, rejected plan.Push) error {
	content, _, err := e.Load(ctx, p.ID)
	if err != nil {
		return err
	}
	draft, err := e.Prepare(ctx, content, DraftOptions{})
	if err != nil {
		return err
	}
	if _, replaced := draft.snap.Pushes.Successor(rejected, time.Now()); !replaced {
		_, err = e.Publish(ctx, draft, e.opts)
	}
	return err
}

// rewritePushes replaces the pushes that have the path. Each gets a new ID, because a host that
// still runs a retained ID would upload the erased chunks again.
func (e *erasure) rewritePushes(ctx context.Context) error {
	snap, err := e.wholeSnapshot(ctx)
	if err != nil {
		return err
	}
	renamed := make(map[string]string)
	for id := range e.rest {
		renamed[id] = newID()
	}
	for _, p := range snap.Pushes {
		if renamed[p.ID] == "" && renamed[p.Replaces] == "" && renamed[p.Base] == "" {
			continue
		}
		p.Replaces, p.Base = cmp.Or(renamed[p.Replaces], p.Replaces), cmp.Or(renamed[p.Base], p.Base)
		p.Revision++
		if renamed[p.ID] == "" {
			err = e.putPush(ctx, p)
		} else {
			err = e.rewrite(ctx, p, renamed[p.ID])
		}
		if err != nil {
			return fmt.Errorf("rewrite push %s: %w", p.ID, err)
		}
	}
	return nil
}

// rewrite replaces p with a push of its other files, if it has any.
func (e *erasure) rewrite(ctx context.Context, p plan.Push, id string) error {
	e.Rewritten++
	oldKey := e.addr.pushKey(p.ID)
	content, err := e.contentOf(ctx, e.rest[p.ID])
	if errors.Is(err, errMissingChunk) || len(e.rest[p.ID].Files) == 0 {
		return e.delete(ctx, oldKey)
	} else if err != nil {
		return err
	}
	r := content.record()
	p.ID, p.Format, p.Index, p.Files, p.Bytes = id, r.Format, r.Index, r.Files, r.Bytes
	for _, h := range p.Index {
		if err := e.put(ctx, e.addr.chunkKey(h), content.chunks[h], nil); err != nil {
			return err
		}
	}
	if err := e.putPush(ctx, p); err != nil {
		return err
	}
	return e.delete(ctx, oldKey)
}
