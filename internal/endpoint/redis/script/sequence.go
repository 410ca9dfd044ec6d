package script

import (
	"crypto/rand"
	"strconv"
	"sync"
)

// A sequence issues request IDs of the form NAME/NUMBER; see client.StrongCall.Request. It
// has at most one request in flight.
type sequence struct {
	name string
	last uint64
}

func (s *sequence) next() string {
	s.last++
	return s.name + "/" + strconv.FormatUint(s.last, 10)
}

// A sequencePool reuses sequences, because a keyspace deduplicates the requests of only a
// limited number of names. It holds as many as were ever in use at once.
type sequencePool struct {
	mu   sync.Mutex // protects idle
	idle []*sequence
}

func (p *sequencePool) get() *sequence {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return &sequence{name: rand.Text()}
	}
	s := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	return s
}

func (p *sequencePool) put(s *sequence) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, s)
}
