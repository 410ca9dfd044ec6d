package failpoint

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// The control socket uses a line-based protocol. The reply to each command is one line
// with the failpoint's hit count or an error message.
//
//	arm NAME ACTION
//	disarm NAME

// removeStale deletes a file left by an earlier process with the same PID, if there is
// one.
func removeStale(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// listen serves the control socket in the background for the life of the process.
func (r *registry) listen(path string) error {
	if err := removeStale(path); err != nil {
		return err
	}
	ln, err := net.Listen("unix", path)
	if err != nil {
		return err
	}
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			go r.serve(conn)
		}
	}()
	return nil
}

func (r *registry) serve(conn net.Conn) {
	defer conn.Close()
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		hits, err := r.execute(lines.Text())
		answer := strconv.FormatUint(hits, 10)
		if err != nil {
			answer = err.Error()
		}
		if _, err := fmt.Fprintln(conn, answer); err != nil {
			return
		}
	}
}

func (r *registry) execute(line string) (hits uint64, err error) {
	switch f := strings.Fields(line); {
	case len(f) == 3 && f[0] == "arm":
		return r.arm(f[1], f[2])
	case len(f) == 2 && f[0] == "disarm":
		return r.arm(f[1], "")
	}
	return 0, fmt.Errorf("%w: invalid command %q; want arm NAME ACTION or disarm NAME", errSetting, line)
}

// A Client controls the failpoints of another process, which must have been started
// with the variables from Environment(Dir, ...).
type Client struct {
	Dir string
	Pid int
}

func (c Client) socketPath() string { return filepath.Join(c.Dir, fmt.Sprintf(socketFile, c.Pid)) }
func (c Client) killedPath() string { return filepath.Join(c.Dir, fmt.Sprintf(killedFile, c.Pid)) }

// Environment returns the environment variables for a process that a [Client] will
// control. Each element of armed has the form NAME=ACTION and takes effect at startup.
// dir must be a short path, because it holds a Unix socket.
func Environment(dir string, armed ...string) []string {
	return []string{envDir + "=" + dir, envArmed + "=" + strings.Join(armed, " ")}
}

// Arm sets the action of the named failpoint.
func (c Client) Arm(ctx context.Context, name, action string) error {
	_, err := c.send(ctx, "arm "+name+" "+action)
	return err
}

// Disarm removes the action of the named failpoint, and returns how many times the
// process has hit it.
func (c Client) Disarm(ctx context.Context, name string) (hits uint64, err error) {
	return c.send(ctx, "disarm "+name)
}

func (c Client) send(ctx context.Context, line string) (hits uint64, err error) {
	conn, err := (&net.Dialer{Timeout: 5 * time.Second}).DialContext(ctx, "unix", c.socketPath())
	if err != nil {
		return 0, fmt.Errorf("connect to the failpoint socket: %w (was the binary built with -tags failpoints?)", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := conn.Write([]byte(line + "\n")); err != nil {
		return 0, fmt.Errorf("send failpoint command: %w", err)
	}
	answer, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil {
		return 0, fmt.Errorf("read failpoint reply: %w", err)
	}
	answer = strings.TrimSpace(answer)
	if hits, err = strconv.ParseUint(answer, 10, 64); err != nil {
		return 0, errors.New(answer)
	}
	return hits, nil
}

// Killed returns the failpoint at which the process killed itself, and its hit count at
// that time. name is empty if no failpoint killed the process.
func (c Client) Killed() (name string, hits uint64, err error) {
	b, err := os.ReadFile(c.killedPath())
	if errors.Is(err, fs.ErrNotExist) {
		return "", 0, nil
	}
	if err != nil {
		return "", 0, err
	}
	name, count, _ := strings.Cut(strings.TrimSpace(string(b)), " ")
	hits, err = strconv.ParseUint(count, 10, 64)
	return name, hits, err
}
