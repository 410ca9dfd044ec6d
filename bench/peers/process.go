package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/meshkv/meshkv/bench/peer"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// A process is a running peer, which serves requests on its standard input and output. It
// is not safe for concurrent use.
type process struct {
	*agents.Process
	in      io.Writer
	replies chan *peer.Reply // closed when the process's stdout ends
}

// startProcess starts cmd in the network namespace netns, with its stderr appended to the
// file log.
func startProcess(cmd *exec.Cmd, netns, log string) (*process, error) {
	p := &process{replies: make(chan *peer.Reply, 1)}
	f, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	defer f.Close()
	cmd.Stderr = f
	if p.in, err = cmd.StdinPipe(); err != nil {
		return nil, fmt.Errorf("start peer: %w", err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("start peer: %w", err)
	}
	if p.Process, err = agents.Start(cmd, netns); err != nil {
		return nil, fmt.Errorf("start peer: %w", err)
	}
	go func() {
		defer close(p.replies)
		for dec := json.NewDecoder(bufio.NewReader(out)); ; {
			var r peer.Reply
			if dec.Decode(&r) != nil {
				return
			}
			p.replies <- &r
		}
	}()
	return p, nil
}

// send sends a request without waiting for the reply. Call receive to get it.
func (p *process) send(req *peer.Request) error {
	line, err := json.Marshal(req)
	if err != nil {
		return fmt.Errorf("encode request: %w", err)
	}
	if _, err := p.in.Write(append(line, '\n')); err != nil {
		return fmt.Errorf("ask peer to %s: %w", req.Op, err)
	}
	return nil
}

// receive waits for the reply to the last send.
func (p *process) receive(limit time.Duration) (*peer.Reply, error) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case r, ok := <-p.replies:
		switch {
		case !ok:
			return nil, errors.New("the peer process exited")
		case r.Error != "":
			return nil, fmt.Errorf("peer: %s", r.Error)
		}
		return r, nil
	case <-timer.C:
		p.Kill()
		return nil, fmt.Errorf("the peer did not answer in time (%s)", limit)
	}
}

// ask sends a request and waits for its reply.
func (p *process) ask(req *peer.Request, limit time.Duration) (*peer.Reply, error) {
	if err := p.send(req); err != nil {
		return nil, err
	}
	return p.receive(limit)
}
