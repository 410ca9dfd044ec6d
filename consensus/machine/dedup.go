package machine

import (
	"bytes"
	"cmp"
	"slices"
)

// A Request is the ID of a command, which lets a client retry safely after an unknown
// outcome. Deduplication works as follows:
//
//   - The result of each request is retained, even if it is an error. A retry is not
//     applied again, and gets that result with Result.Duplicate set.
//   - Results are retained for the last RequestWindow requests of each of the
//     MaxClients most recently active clients, up to MaxRecorded bytes in total. To
//     make space, the least recently active client is evicted, or the oldest result if
//     only one client is left. A client releases results early by raising Floor.
//   - Each client has a floor: the highest Floor that it has sent, or the highest
//     number whose result was evicted. A request at or below the floor fails with
//     ErrRequestForgotten if its result is gone.
//   - A request from an unknown client fails with ErrRequestForgotten if that client
//     may have been evicted: if its Since is before the last activity of an evicted
//     client, or if it has no Since and a nonzero Floor. Otherwise the client is new.
//
// So the requests of a client that sets Since are never applied twice. Without Since,
// that only holds until the client is evicted.
type Request struct {
	// Client is the client's ID, of 1 to MaxClientID bytes. It must never be reused. If
	// it is empty, the command is not deduplicated, and the other fields must be 0.
	Client string
	// Number is the request's sequence number within the client, starting at 1.
	Number uint64
	// Floor acknowledges all results up to this number. The client will not retry those
	// requests.
	Floor uint64
	// Since is a command index that the keyspace had applied (Status.Applied) before
	// the client sent its first request. It lets the state machine distinguish a new
	// client from an evicted one. Since is the same in all of the client's requests; 0
	// means unknown.
	Since uint64
}

// A client is one client's entry in the deduplication table. It is immutable once a View
// contains it.
type client struct {
	id       string
	floor    uint64
	lastUsed uint64            // index of the client's last command
	results  []*recordedResult // sorted by request number; all numbers are above floor
}

// A recordedResult is the encoded result of one request. It is immutable.
type recordedResult struct {
	number uint64
	result []byte
}

// searchResults returns the position of a request number in results, or where it would
// be inserted.
func searchResults(results []*recordedResult, number uint64) (at int, ok bool) {
	return slices.BinarySearchFunc(results, number, func(rec *recordedResult, n uint64) int { return cmp.Compare(rec.number, n) })
}

func (c *coder) request(q *Request) {
	c.str(&q.Client, MaxClientID)
	c.uint(&q.Number, &q.Floor, &q.Since)
	c.check(q.Client != "" && q.Number > 0 || *q == Request{})
}

// deduplicate looks up a request in the deduplication table. If answered is true, the command
// must not be applied, and res holds the recorded result or ErrRequestForgotten.
func (m *Machine) deduplicate(q Request) (res Result, answered bool) {
	if q.Client == "" {
		return Result{}, false
	}
	forgotten := Result{Err: ErrRequestForgotten, Revision: m.revision}
	c, known := m.clients.Get(q.Client)
	if !known {
		dropped := q.Since < m.lastEvicted
		if q.Since == 0 {
			dropped = q.Floor > 0
		}
		return forgotten, dropped || q.Number <= q.Floor
	}
	if at, ok := searchResults(c.results, q.Number); ok {
		var recorded Result // not res, which would then escape to the heap in every call
		newReader(c.results[at].result).result(&recorded)
		recorded.Duplicate = true
		m.touch(c, q)
		return recorded, true
	}
	return forgotten, q.Number <= max(c.floor, q.Floor)
}

// touch marks the client c as most recently active, and drops the results that the client has
// acknowledged with q.Floor. If a View may contain c, it updates and returns a copy instead.
func (m *Machine) touch(c *client, q Request) *client {
	if c.lastUsed <= m.viewed {
		c = &client{id: c.id, floor: c.floor, results: slices.Clone(c.results)}
		m.clients.Set(c.id, c)
	}
	c.floor, c.lastUsed = max(c.floor, q.Floor), m.applied
	released, exact := searchResults(c.results, c.floor)
	if exact {
		released++
	}
	m.dropResults(c, released)
	return c
}

// dropResults removes the n oldest results of c, which no View may contain.
func (m *Machine) dropResults(c *client, n int) {
	for _, rec := range c.results[:n] {
		m.uncountResult(rec)
	}
	c.results = slices.Delete(c.results, 0, n)
}

func (m *Machine) uncountResult(rec *recordedResult) {
	m.resultBytes -= uint64(len(rec.result))
	m.results--
}

// record stores the result of a request that was just applied, and evicts others as
// necessary.
func (m *Machine) record(q Request, res *Result) {
	if q.Client == "" {
		return
	}
	c, known := m.clients.Get(q.Client) // an Erase may have replaced the client that deduplicate found
	if !known {
		c = &client{id: q.Client, lastUsed: m.applied}
		m.clients.Set(c.id, c)
		m.lru.Set(c.lastUsed, c.id)
	}
	if c = m.touch(c, q); q.Number <= c.floor { // an Erase has discarded a later result
		return
	}
	m.enc.Reset(m.enc.Bytes()[:0])
	(&coder{Encoder: m.enc}).result(res)
	at, _ := searchResults(c.results, q.Number)
	c.results = slices.Insert(c.results, at, &recordedResult{q.Number, bytes.Clone(m.enc.Bytes())})
	m.resultBytes += uint64(m.enc.Len())
	m.results++
	for {
		overLimit := m.clients.Len() > MaxClients || m.resultBytes > m.maxRecorded()
		switch {
		case overLimit && m.clients.Len() > 1:
			m.evictClient() // never evicts c, the most recently active client
		case overLimit || len(c.results) > RequestWindow:
			c.floor = c.results[0].number
			m.dropResults(c, 1)
		default:
			return
		}
	}
}

// evictClient removes the least recently active client from the deduplication table. A
// command does not move its client in m.lru, so evictClient first moves those that it finds misplaced.
func (m *Machine) evictClient() {
	var c *client
	for {
		used, id, _ := m.lru.PopMin()
		if c, _ = m.clients.Get(id); c.lastUsed == used {
			break
		}
		m.lru.Set(c.lastUsed, id)
	}
	m.clients.Delete(c.id)
	m.lastEvicted = c.lastUsed
	for _, rec := range c.results {
		m.uncountResult(rec)
	}
}
