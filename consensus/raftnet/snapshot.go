package raftnet

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"time"

	"github.com/hashicorp/raft"
	"github.com/meshkv/meshkv/internal/base/stream"
)

// Each snapshot is sent over its own stream:
//
//	→ length of the request u32, request, its checksum u32, request.Size bytes of data, their checksum u32
//	← a 0 byte every keepAliveInterval while the receiver is working, and then
//	  1, length u8, response, its checksum u32
//
// The checksums are CRC-32C. Without them, a replica that installed a corrupted
// snapshot would diverge permanently.
const (
	// maxSnapshots limits the concurrent incoming snapshot streams of a replica. Raft
	// installs one snapshot at a time.
	maxSnapshots = 2
	// maxSnapshotRequest limits the size of the encoded request, most of which is the
	// Raft configuration.
	maxSnapshotRequest = 1 << 20
	// keepAliveInterval is how often the receiver of a snapshot signals that it is
	// still working.
	keepAliveInterval = 2 * time.Second
	// stallTimeout is how long a read or write on a snapshot stream may block.
	stallTimeout = 30 * time.Second
	// snapshotBuffer is the size of the receiver's read buffer.
	snapshotBuffer = 64 << 10

	tagKeepAlive, tagResponse = 0, 1
)

var errCorrupt = errors.New("snapshot was corrupted in transit")

// appendSum appends the checksum of part to b.
func appendSum(b, part []byte) []byte {
	return binary.BigEndian.AppendUint32(b, stream.Checksum(0, part))
}

// readChecksummed reads n bytes followed by their checksum, verifies it, and returns
// the n bytes.
func readChecksummed(in io.Reader, n int) ([]byte, error) {
	b := make([]byte, n+crc32.Size)
	if _, err := io.ReadFull(in, b); err != nil {
		return nil, err
	}
	if stream.Checksum(0, b[:n]) != binary.BigEndian.Uint32(b[n:]) {
		return nil, errCorrupt
	}
	return b[:n:n], nil
}

// A checksumReader reads a fixed number of bytes (the field left counts those
// remaining) and then verifies the checksum that follows them. On a mismatch it returns
// errCorrupt instead of io.EOF, which makes Raft discard the snapshot.
type checksumReader struct {
	in   io.Reader
	left int64
	sum  uint32
	end  error // the final error, set once the checksum has been read
}

func (r *checksumReader) Read(b []byte) (int, error) {
	if r.left == 0 {
		if r.end == nil {
			var sum [crc32.Size]byte
			switch _, err := io.ReadFull(r.in, sum[:]); {
			case err == io.EOF:
				r.end = io.ErrUnexpectedEOF
			case err != nil:
				r.end = err
			case binary.BigEndian.Uint32(sum[:]) != r.sum:
				r.end = errCorrupt
			default:
				r.end = io.EOF
			}
		}
		return 0, r.end
	}
	n, err := r.in.Read(b[:min(int64(len(b)), r.left)])
	r.left, r.sum = r.left-int64(n), stream.Checksum(r.sum, b[:n])
	switch {
	case r.left == 0:
		err = nil // report EOF only after the checksum is verified
	case err == io.EOF:
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// A stallTimeoutConn fails any read or write that blocks for stallTimeout.
type stallTimeoutConn struct{ net.Conn }

func (c stallTimeoutConn) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

func (c stallTimeoutConn) Write(b []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

// InstallSnapshot implements raft.Transport.
func (m *Member) InstallSnapshot(_ raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	ctx, cancel := context.WithTimeout(m.ctx, rpcTimeout)
	defer cancel()
	raw, err := m.layer.Dial(ctx, m.nameAt(string(to)), string(to))
	if err != nil {
		return err
	}
	defer func() { _ = raw.Close() }()
	conn := stallTimeoutConn{raw}
	head := encode(make([]byte, 4), req, (*coder).snapshot)
	if len(head)-4 > maxSnapshotRequest {
		return fmt.Errorf("send snapshot: Raft configuration of %d bytes is too large", len(req.Configuration))
	}
	binary.BigEndian.PutUint32(head, uint32(len(head)-4))
	if _, err := conn.Write(appendSum(head, head[4:])); err != nil {
		return fmt.Errorf("send snapshot: %w", err)
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	if _, err := io.CopyN(io.MultiWriter(conn, sum), data, req.Size); err != nil {
		return fmt.Errorf("send snapshot: %w", err)
	}
	if _, err := conn.Write(sum.Sum(nil)); err != nil {
		return fmt.Errorf("send snapshot: %w", err)
	}
	answer, err := readSnapshotAnswer(conn)
	if err != nil {
		return fmt.Errorf("read snapshot response: %w", err)
	}
	return decode(answer, resp, (*coder).snapshotAnswer)
}

func readSnapshotAnswer(r io.Reader) ([]byte, error) {
	in := bufio.NewReaderSize(r, 512)
	for {
		b, err := in.ReadByte()
		if err != nil {
			return nil, err
		}
		switch b {
		case tagKeepAlive:
			continue
		case tagResponse:
			n, err := in.ReadByte()
			if err != nil {
				return nil, err
			}
			return readChecksummed(in, int(n))
		}
		return nil, errMalformed
	}
}

func (m *Member) acceptSnapshots() {
	for {
		conn, err := m.layer.Accept()
		if err != nil {
			return // the layer is closed
		}
		select {
		case m.snapshots <- struct{}{}:
		default:
			m.Refused.Add(1)
			_ = conn.Close()
			continue
		}
		m.work.Go(func() {
			defer func() { <-m.snapshots }()
			defer func() { _ = conn.Close() }()
			_ = m.receiveSnapshot(stallTimeoutConn{conn}) // on an error, the sender sees the stream close
		})
	}
}

// receiveSnapshot reads a snapshot from conn, passes it to Raft, and writes the
// response.
func (m *Member) receiveSnapshot(conn net.Conn) error {
	in := bufio.NewReaderSize(conn, snapshotBuffer)
	var length [4]byte
	if _, err := io.ReadFull(in, length[:]); err != nil {
		return err
	}
	n := binary.BigEndian.Uint32(length[:])
	if n > maxSnapshotRequest {
		return errMalformed
	}
	head, err := readChecksummed(in, int(n))
	if err != nil {
		return err
	}
	req := new(raft.InstallSnapshotRequest)
	if err := decode(head, req, (*coder).snapshot); err != nil {
		return err
	}
	data := &checksumReader{in: in, left: req.Size}
	if filter := m.snapshotFilter.Load(); filter != nil {
		if resp := (*filter)(req); resp != nil {
			if _, err := io.Copy(io.Discard, data); err != nil { // the sender writes all data before it reads the response
				return err
			}
			return answerSnapshot(conn, encode(nil, resp, (*coder).snapshotAnswer))
		}
	}
	responses := make(chan raft.RPCResponse, 1)
	rpc := raft.RPC{Command: req, Reader: data, RespChan: responses}
	alive := time.NewTicker(keepAliveInterval)
	defer alive.Stop()
	rpcs := m.rpcs
	for {
		select {
		case rpcs <- rpc:
			rpcs = nil // disable this case: send the RPC only once
		case r := <-responses:
			answer, err := encodeResponse(r)
			if err != nil {
				return err
			}
			return answerSnapshot(conn, answer)
		case <-alive.C:
			if _, err := conn.Write([]byte{tagKeepAlive}); err != nil {
				return err
			}
		case <-m.ctx.Done():
			return noReplicaError(m.nameAt(m.addr))
		}
	}
}

func answerSnapshot(conn net.Conn, answer []byte) error {
	_, err := conn.Write(appendSum(append([]byte{tagResponse, byte(len(answer))}, answer...), answer))
	return err
}
