// Package transfer moves data between a cluster and files. It implements the meshkv
// commands backup, restore, export, import, keyspace rollback and diff.
//
// There are two file formats. A backup (package backup) is binary, and covers a whole
// cluster: keys of every type, settings, pools and security records. An export is JSON
// lines that can be edited, and covers the keys of a keyspace. An import also reads
// etcd snapshots and the formats of package kvfile, by converting them to export lines.
//
// All operations are methods of [Client]. Those that write to a cluster validate
// their whole input first. To write into a keyspace that has keys, they merge the
// sorted file with a sorted listing and send only the differences, so an interrupted
// operation can be repeated. Error messages name options by their CLI flags.
package transfer

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// A Client transfers data to and from one cluster. It is safe for concurrent use if
// Messages and Progress are.
type Client struct {
	// Dialer connects to the cluster. Its Timeout limits each request, and how long
	// writes are retried while the node is overloaded.
	Dialer *remote.Dialer
	// Version is the version of meshkv that is recorded in the header of a backup.
	Version string
	// Messages receives warnings and notes for the user, one per line. Default:
	// discard.
	Messages io.Writer
	// Progress, if not nil, receives a line that describes the progress of the current
	// operation. An empty line means that the operation has ended.
	Progress func(line string)
}

func (t *Client) messages() io.Writer {
	if t.Messages == nil {
		return io.Discard
	}
	return t.Messages
}

func (t *Client) progress(line string) {
	if t.Progress != nil {
		t.Progress(line)
	}
}

// progressInterval is the number of keys between two progress updates.
const progressInterval = 1000

// Keyspace modes, as they are spelled in the API and in files.
const (
	modeEventual = string(client.ModeEventual)
	modeStrong   = string(client.ModeStrong)
)

// An Output is the destination of a backup: Writer if it is not nil, and otherwise the
// file at Path. With a Writer, Path only names the output in reports.
type Output struct {
	Path   string
	Writer io.Writer
}

// An Input is the source of a restore or an import: Reader if it is not nil, and
// otherwise the file at Path. With a Reader, Path only names the input in messages,
// where "-" is shown as "stdin".
type Input struct {
	Path   string
	Reader io.Reader
}

func (in Input) name() string {
	if in.Path == "-" {
		return "stdin"
	}
	return in.Path
}

// open returns the input as a file that can be read repeatedly. It copies a Reader or
// a pipe to a temporary file.
func (in Input) open() (*os.File, error) {
	from := in.Reader
	if from == nil {
		f, err := os.Open(in.Path)
		if err != nil {
			return nil, usererr.Usagef("%v", err)
		}
		info, err := f.Stat()
		switch {
		case err == nil && info.Mode().IsRegular():
			return f, nil
		case err == nil && info.IsDir():
			err = errors.New("is a directory")
		}
		defer f.Close()
		if err != nil {
			return nil, usererr.Usagef("%s: %v", in.Path, err)
		}
		from = f
	}
	f, err := createUnlinkedTemp()
	if err != nil {
		return nil, err
	}
	if _, err := io.Copy(f, from); err != nil {
		f.Close()
		return nil, fmt.Errorf("read %s: %w", in.Path, err)
	}
	return f, nil
}

// createUnlinkedTemp creates a temporary file and unlinks it, so that it disappears
// when it is closed.
func createUnlinkedTemp() (*os.File, error) {
	f, err := os.CreateTemp("", "meshkv-import-")
	if err == nil {
		os.Remove(f.Name())
	}
	return f, err
}

// checkKeyspaces returns a usage error for the first invalid keyspace name.
func checkKeyspaces(names []string) error {
	for _, name := range names {
		if err := keypath.CheckKeyspace(name); err != nil {
			return err
		}
	}
	return nil
}
