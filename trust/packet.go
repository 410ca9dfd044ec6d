package trust

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"
)

// Errors from encrypting and decrypting packets.
var (
	// ErrPacket means that the bytes are not an encrypted packet, or have been
	// modified.
	ErrPacket = errors.New("packet is not encrypted or has been modified")
	// ErrPacketKey means that the packet uses a key that this node does not have yet,
	// or has retired.
	ErrPacketKey = errors.New("packet is encrypted with an unknown key")
	// ErrPacketAgain means that the packet is a replay, or is too old for the replay
	// window.
	ErrPacketAgain = errors.New("replayed packet")
	// ErrNoPacketKey means that the node has not received any of the secrets from which
	// the key for UDP packets is derived.
	ErrNoPacketKey = errors.New("the cluster has no packet key yet")
)

const (
	// PacketOverhead is the number of bytes that Seal adds to a packet.
	PacketOverhead = packetHeader + 4 + 12 + 16 // sequence number, nonce and GCM tag

	packetMagic   = 0xD6
	packetVersion = 1
	packetHeader  = 2 + 4 + saltSize // magic, version, key id, salt
	saltSize      = 16

	oldKeyGracePeriod = 30 * time.Second // how long packets under a replaced key are still accepted
	maxOldKeys        = 8
	maxOpeners        = 16_384 // limit on tracked senders, unless the cluster needs more; there is one entry per sending process

	// maxSealed is the number of packets after which a process picks a new salt, and
	// thus a new key. Random GCM nonces are safe for up to 2³² messages per key.
	maxSealed = 1 << 31

	// packetWindow is the size of the replay window: how far a packet's sequence number
	// may lag behind the sender's highest one.
	packetWindow = 1024
)

// A packetKey is the key for UDP packets that all nodes of the cluster share. A
// separate key for each pair of nodes would cost much more and protect little, because
// gossip passes every node's information on to all others anyway.
type packetKey struct {
	id    [4]byte
	key   []byte
	until time.Time // when a replaced key expires; zero for the current key
}

// Packets encrypts and decrypts the UDP packets that nodes exchange. The format is:
//
//	0xD6 | 1 | key ID, 4 bytes | salt, 16 bytes | sequence number, 4 bytes | nonce, 12 bytes | AES-256-GCM
//
// The cluster key is derived from all the packet secrets in a [Store], so nodes with
// the same records have the same key. Revoking a node adds a secret that the revoked
// node never receives, which locks it out.
//
// Each process derives its own key from the cluster key and a random salt, and numbers
// its packets to prevent replay. Packets is safe for concurrent use.
type Packets struct {
	mu      sync.Mutex // protects the fields below
	keys    []packetKey
	sealer  cipher.AEAD // this process's cipher, derived from keys[0]
	header  [packetHeader]byte
	sealed  uint64
	members int                            // see SetMembers
	opened  uint64                         // authenticated packets received
	openers map[[packetHeader]byte]*opener // keyed by the sending process's packet header
}

// An opener holds the cipher and the replay window for one sending process.
type opener struct {
	cipher.AEAD
	used uint64 // Packets.opened when the sender's latest packet arrived
	next uint64 // one more than the highest sequence number received
	// seen is a bitmap of the last packetWindow sequence numbers below o.next, indexed
	// modulo packetWindow.
	seen [packetWindow / 64]uint64
}

// markSeen records a sequence number. It returns false if the number is a duplicate or
// is too old for the window.
func (o *opener) markSeen(number uint64) bool {
	if number >= o.next {
		for n := max(o.next, number-min(number, packetWindow-1)); n <= number; n++ {
			o.seen[n%packetWindow/64] &^= 1 << (n % 64)
		}
		o.next = number + 1
	} else if o.next-number > packetWindow {
		return false
	}
	word, bit := &o.seen[number%packetWindow/64], uint64(1)<<(number%64)
	seen := *word&bit != 0
	*word |= bit
	return !seen
}

// Rekey derives the cluster key from the records in s. Seal uses the new key
// immediately, and Open accepts the previous key for another 30 seconds.
func (p *Packets) Rekey(s *Store, now time.Time) error {
	var secrets []byte
	for _, r := range s.records {
		if r.secret != nil {
			secrets = append(secrets, r.secret[:]...)
		}
	}
	if len(secrets) == 0 {
		return ErrNoPacketKey
	}
	key, err := hkdf.Key(sha256.New, secrets, nil, "meshkv packet key", 32)
	if err != nil {
		return err
	}
	id, err := hkdf.Key(sha256.New, secrets, nil, "meshkv packet key id", 4)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.keys) > 0 && p.keys[0].id == [4]byte(id) {
		return nil
	}
	if len(p.keys) > 0 {
		p.keys[0].until = now.Add(oldKeyGracePeriod)
	}
	p.keys = append([]packetKey{{id: [4]byte(id), key: key}}, p.keys[:min(len(p.keys), maxOldKeys)]...)
	if p.openers == nil {
		p.openers = map[[packetHeader]byte]*opener{}
	}
	maps.DeleteFunc(p.openers, func(header [packetHeader]byte, _ *opener) bool {
		return !slices.ContainsFunc(p.keys, func(k packetKey) bool { return k.id == [4]byte(header[2:]) })
	})
	return p.resalt()
}

// resalt picks a new salt and derives this process's cipher from it. p.mu must be held.
func (p *Packets) resalt() error {
	p.header = [packetHeader]byte{packetMagic, packetVersion}
	copy(p.header[2:], p.keys[0].id[:])
	_, _ = rand.Read(p.header[packetHeader-saltSize:]) // never fails
	sealer, err := p.keys[0].senderCipher(p.header)
	p.sealer, p.sealed = sealer, 0
	return err
}

// senderCipher derives the cipher of the process whose packets start with header.
func (k packetKey) senderCipher(header [packetHeader]byte) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, k.key, header[packetHeader-saltSize:], "meshkv packets of a process", 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// Seal encrypts packet and appends the result to b.
func (p *Packets) Seal(b, packet []byte) ([]byte, error) {
	p.mu.Lock()
	if len(p.keys) == 0 {
		p.mu.Unlock()
		return b, ErrNoPacketKey
	}
	if p.sealed++; p.sealed > maxSealed {
		if err := p.resalt(); err != nil {
			p.mu.Unlock()
			return b, err
		}
	}
	sealer := p.sealer
	head := binary.BigEndian.AppendUint32(p.header[:], uint32(p.sealed))
	p.mu.Unlock()
	return sealer.Seal(append(b, head...), nil, packet, head), nil
}

// Open decrypts a packet that Seal has encrypted, and appends the plaintext to b. It
// rejects a packet with ErrPacket, ErrPacketKey or ErrPacketAgain.
func (p *Packets) Open(b, sealed []byte, now time.Time) ([]byte, error) {
	if len(sealed) < PacketOverhead || sealed[0] != packetMagic || sealed[1] != packetVersion {
		return b, ErrPacket
	}
	header := [packetHeader]byte(sealed)
	cipher, err := p.cipherFor(header, now)
	if err != nil {
		return b, err
	}
	const head = packetHeader + 4
	opened, err := cipher.Open(b, nil, sealed[head:], sealed[:head])
	if err != nil {
		return b, ErrPacket
	}
	if !p.markSeen(header, cipher, binary.BigEndian.Uint32(sealed[packetHeader:])) {
		return b, ErrPacketAgain
	}
	return opened, nil
}

// cipherFor returns the cipher for packets with the given header.
func (p *Packets) cipherFor(header [packetHeader]byte, now time.Time) (cipher.AEAD, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, k := range p.keys {
		if k.id != [4]byte(header[2:]) || !k.until.IsZero() && !now.Before(k.until) {
			continue
		}
		if o := p.openers[header]; o != nil {
			return o.AEAD, nil
		}
		return k.senderCipher(header)
	}
	return nil, ErrPacketKey
}

// markSeen records an authenticated packet and returns false if it is a replay. It runs
// only after decryption, so forged packets cannot create state.
func (p *Packets) markSeen(header [packetHeader]byte, cipher cipher.AEAD, number uint32) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	o := p.openers[header]
	if o == nil {
		if len(p.openers) >= max(maxOpeners, 2*p.members) {
			p.evictOpeners()
		}
		o = &opener{AEAD: cipher}
		p.openers[header] = o
	}
	p.opened++
	o.used = p.opened
	return o.markSeen(uint64(number))
}

// SetMembers sets the cluster's size, so that Open can detect replays from every member.
func (p *Packets) SetMembers(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.members = n
}

// evictOpeners forgets the quarter of the senders that have been silent longest. Most of
// them have exited, and a live sender's entry is recreated by its next packet. The caller
// holds p.mu.
func (p *Packets) evictOpeners() {
	used := make([]uint64, 0, len(p.openers))
	for _, o := range p.openers {
		used = append(used, o.used)
	}
	slices.Sort(used)
	limit := used[len(used)/4]
	maps.DeleteFunc(p.openers, func(_ [packetHeader]byte, o *opener) bool { return o.used < limit })
}
