package services

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// The versions of the files in a store. A definition has the oldest format that can express it.
const (
	storeFormat, newestStoreFormat = 1, 3
	// maxChecksBeforeFormat3 is the most checks with which version 0.4 loads a definition.
	maxChecksBeforeFormat3 = 16
)

// formatLevels has the protocol level from which a node may write each format.
var formatLevels = [...]int{2: protocol.ServiceDefinitions, 3: protocol.ServicePorts}

// formatOf returns the format of d, which may be nil, and a feature of d that older formats lack.
func formatOf(d *definition) (format int, feature string) {
	hasCheck := func(f func(client.HealthCheck) bool) bool { return slices.ContainsFunc(d.Service.Checks, f) }
	switch {
	case d == nil:
	case len(d.Service.Ports) > 0:
		return 3, "a service with named ports"
	case d.Service.BracketAddress:
		return 3, "an address in brackets"
	case len(d.Service.Checks) > maxChecksBeforeFormat3:
		return 3, fmt.Sprintf("a service or node with more than %d checks", maxChecksBeforeFormat3)
	case hasCheck(func(c client.HealthCheck) bool { return c.TCPUseTLS }):
		return 3, "a TCP check with TLS"
	case hasCheck(func(c client.HealthCheck) bool { return c.FailuresBeforeWarning > 0 }):
		return 3, "a check with a number of failures before a warning"
	case d.Service.Name != "" && !PlainName(d.Service.Name):
		return 2, "a service name with these characters"
	case len(d.Service.TaggedAddresses) > 0:
		return 2, "a service with tagged addresses"
	case hasCheck(func(c client.HealthCheck) bool { return c.GRPC != "" || c.GRPCUseTLS }):
		return 2, "a gRPC check"
	case hasCheck(func(c client.HealthCheck) bool { return c.Timeout > time.Minute }):
		return 2, "a check with a timeout above a minute"
	}
	return storeFormat, ""
}

// DirName is the name of a node's store in its data directory.
const DirName = "services"

// The files of a store. Version 0.3 reads only those with definitionExt.
const (
	definitionExt = ".json"
	additionsExt  = ".added"    // the additions to a transient definition
	heartbeatFile = "heartbeat" // when the node last ran with services
	downFile      = "down"      // the nodes that are known to have failed or left, one per line
	handoversFile = "handovers" // exists only with a bridge; see Handovers
	drainedExt    = ".drained"  // a mark; see marks.go
	heldExt       = ".held"     // the mark of a held service
)

// A store keeps one JSON file for each definition in a directory, which it creates on
// first use. Only the owner can read the files, because checks may have secret headers.
// A store without a directory keeps nothing.
type store struct{ dir string }

// storeContents is what a store holds.
type storeContents struct {
	definitions  []*definition
	additions    map[string]*definition // by service ID
	marks        map[string]bool        // the names of the marks that belong to none of the definitions
	marked       []definition           // the definitions whose maintenance is only in a mark, without it
	damaged      []string               // the paths of the definitions that failed with errDamaged
	hasHeartbeat bool
	heartbeat    time.Time // zero if the file is damaged, or the heartbeat was revoked
	down         []string
}

type storedDefinition struct {
	Format int `json:"format"`
	definition
}

// path hashes the ID, which may be too long for a file name or contain slashes.
func (s store) path(d *definition) string {
	sum, ext := sha256.Sum256([]byte(d.Service.ID)), definitionExt
	if d.transient {
		ext = additionsExt
	}
	return filepath.Join(s.dir, hex.EncodeToString(sum[:16])+ext)
}

func (s store) load() (c storeContents, err error) {
	if s.dir == "" {
		return c, nil
	}
	files, err := os.ReadDir(s.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return c, fmt.Errorf("read the registered services: %w", err)
	}
	c.additions, c.marks = make(map[string]*definition), make(map[string]bool)
	for _, f := range files {
		path := filepath.Join(s.dir, f.Name())
		switch ext := filepath.Ext(path); { // any other file is handoversFile, or was left by an interrupted save
		case ext == definitionExt || ext == additionsExt:
			d, err := s.read(path)
			if errors.Is(err, errDamaged) {
				c.damaged = append(c.damaged, path)
				continue
			}
			if err != nil {
				return c, usererr.Advised(fmt.Errorf("read the registered service in %s: %w; to start without this service, remove the file", path, err))
			}
			if d.transient {
				c.additions[d.Service.ID] = d
			} else {
				d.restored, c.definitions = true, append(c.definitions, d)
			}
		case ext == drainedExt || ext == heldExt:
			c.marks[f.Name()] = true
		case f.Name() == heartbeatFile || f.Name() == downFile:
			text, err := os.ReadFile(path)
			if err != nil {
				return c, fmt.Errorf("read the state of the service catalog: %w", err)
			}
			if f.Name() == downFile {
				c.down = strings.Fields(string(text))
				continue
			}
			c.hasHeartbeat = true
			c.heartbeat, _ = time.Parse(heartbeatLayout, string(text)) // a power loss may have damaged it
		}
	}
	c.applyMarks()
	return c, nil
}

// remove durably deletes a file of the store, if it exists.
func (s store) remove(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return durable.SyncDir(s.dir)
}

// errDamaged means that a file holds no valid definition. That must not take down the node's other services.
var errDamaged = errors.New("the file is damaged")

func (s store) read(path string) (*definition, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var stored storedDefinition
	err = json.Unmarshal(text, &stored)
	stored.transient = filepath.Ext(path) == additionsExt
	d := &stored.definition
	switch {
	case stored.Format > newestStoreFormat:
		return nil, fmt.Errorf("the file has format %d, which a newer version of meshkv wrote", stored.Format)
	case err != nil:
	case stored.Format < storeFormat || s.path(d) != path:
		err = errors.New("it was not written by meshkv")
	case d.Service.ID != "":
		d.Service, err = normalizeService(d.Service)
		if d.transient {
			d.Service.Weights = client.ServiceWeights{} // as in definition.persistent, so that equal additions are not saved again
		}
	default:
		for i := 0; i < len(d.Service.Checks) && err == nil; i++ {
			d.Service.Checks[i], err = normalizeCheck(d.Service.Checks[i])
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	return d, nil
}

// save replaces the stored definition old with next. Either may be nil. It returns once the
// change is on disk.
func (s store) save(old, next *definition) (err error) {
	if s.dir == "" {
		return nil
	}
	if next != nil {
		format, _ := formatOf(next)
		text, _ := json.Marshal(storedDefinition{format, *next}) // a definition always marshals
		err = s.replace(s.path(next), append(text, '\n'))
	}
	if err == nil && old != nil && (next == nil || next.transient != old.transient) {
		err = s.remove(s.path(old))
	}
	for _, d := range [...]*definition{old, next} {
		if err == nil && d != nil {
			err = s.unmark(d.mark())
		}
	}
	if err != nil {
		// Other nodes may have seen the change, and the file may have been replaced before the error.
		return fmt.Errorf("%w: save the service definition: %w", client.ErrUnknownOutcome, err)
	}
	return nil
}

// heartbeatLayout has a fixed length, so that a heartbeat can overwrite the previous one.
const heartbeatLayout = "2006-01-02T15:04:05.000Z\n"

// saveHeartbeat records that the node runs at the given time. It waits for the disk only to
// create the file: losing a later heartbeat merely makes the downtime seem longer.
func (s store) saveHeartbeat(now time.Time) error {
	path, text := filepath.Join(s.dir, heartbeatFile), now.UTC().AppendFormat(nil, heartbeatLayout)
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return s.replace(path, text)
	}
	_, err = f.Write(text)
	return errors.Join(err, f.Close())
}

// revokeHeartbeat makes the next run distrust the records in the node's replica. It needs no free space.
func (s store) revokeHeartbeat() error {
	path := filepath.Join(s.dir, heartbeatFile)
	err := durable.OverwriteText(path, time.Time{}.AppendFormat(nil, heartbeatLayout))
	if oserr.DiskFull(err) { // a copy-on-write file system needs space even for that
		err = os.Truncate(path, 0) // an empty file reads as the zero time too
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a missing heartbeat vouches for no result either
	}
	return err
}

func (s store) saveDown(names []string) error {
	return s.replace(filepath.Join(s.dir, downFile), []byte(strings.Join(names, "\n")+"\n"))
}

// replace writes a file of the store durably. If the disk has no space for a second copy of
// the file, replace overwrites the file in place.
func (s store) replace(path string, text []byte) error {
	if err := s.create(); err != nil {
		return err
	}
	err := durable.ReplaceFile(path, text)
	if oserr.DiskFull(err) && durable.OverwriteText(path, text) == nil {
		return nil
	}
	return err
}

// create creates the directory, unless it exists.
func (s store) create() error {
	switch err := os.Mkdir(s.dir, 0o700); {
	case errors.Is(err, fs.ErrExist):
		return nil
	case err != nil:
		return err
	}
	return durable.SyncDir(filepath.Dir(s.dir))
}
