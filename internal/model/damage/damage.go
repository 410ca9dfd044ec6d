// Package damage describes what a damaged store of eventual keyspaces has lost, and where
// its files are kept.
package damage

import (
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

const (
	dirPrefix = "damaged-"
	// ReportFile is the file, beside the damaged ones, that says what was lost.
	ReportFile = "report.txt"
	// MaxKeys bounds [Keyspace.Keys], and each list of keys in [Loss.String].
	MaxKeys = 100
)

// Dir returns the path under which a data directory keeps its n-th damaged store.
func Dir(dataDir string, n int) string { return filepath.Join(dataDir, dirPrefix+strconv.Itoa(n)) }

// Dirs returns the paths of the damaged stores that a data directory keeps, or none if it
// cannot be read.
func Dirs(dataDir string) (paths []string) {
	entries, _ := os.ReadDir(dataDir)
	for _, e := range entries {
		n, ok := strings.CutPrefix(e.Name(), dirPrefix)
		if _, err := strconv.Atoi(n); ok && err == nil && e.IsDir() {
			paths = append(paths, filepath.Join(dataDir, e.Name()))
		}
	}
	return paths
}

// A Loss describes the parts of a store that cannot be read.
type Loss struct {
	// Keyspaces has the keyspaces that are damaged in the database file, by stored name.
	Keyspaces map[string]Keyspace
	// WholeKeyspaces means that the database file may have had further keyspaces.
	WholeKeyspaces bool
	// Unnamed has the key of each value that was left out because its keyspace is unknown. It may
	// include values that are damaged or had been deleted.
	Unnamed []string
	// LogRecords counts the unreadable commits in the write-ahead log, and LogEnd means that
	// further commits may be missing at its end.
	LogRecords uint64
	LogEnd     bool
}

// A Keyspace describes the damage to one keyspace.
type Keyspace struct {
	// Values is how many stored values are unreadable, or -1 if that is unknown. It may include
	// values that had been deleted or overwritten.
	Values int
	// Keys has the keys that unreadable values appear to have. A key may itself be damaged.
	Keys []string
	// Doubtful has the keys with values that were kept in place of the unreadable ones, but that may
	// be from free pages, and so may have been deleted or overwritten.
	Doubtful []string
}

// Unattributed reports whether writes may be lost in keyspaces that l does not name.
func (l Loss) Unattributed() bool { return l.WholeKeyspaces || l.LogRecords > 0 || l.LogEnd }

// Empty reports whether everything was readable.
func (l Loss) Empty() bool { return len(l.Keyspaces) == 0 && !l.Unattributed() }

// Summary describes the loss in one line, without keys.
func (l Loss) Summary() string { return strings.Join(l.parts(0), "; ") }

// String describes the loss in lines, with some of the keys concerned and the consequences.
func (l Loss) String() string { return l.lines(MaxKeys) }

// Report is like String, but lists all keys. It is the content of [ReportFile].
func (l Loss) Report() string { return l.lines(math.MaxInt) }

func (l Loss) lines(maxKeys int) string {
	text := "  " + strings.Join(l.parts(maxKeys), "\n  ") + "\n"
	heading := "Kept, but found where deleted and overwritten values also remain; check these keys:\n"
	for _, name := range slices.Sorted(maps.Keys(l.Keyspaces)) {
		if keys := l.Keyspaces[name].Doubtful; len(keys) > 0 {
			text += fmt.Sprintf("%s  %s in keyspace %s: %s\n", heading, count(uint64(len(keys)), "key"), name, list(keys, maxKeys))
			heading = ""
		}
	}
	if !l.Empty() {
		text += "Keys may be missing or have earlier values, and deleted keys may be back.\n"
	}
	return text
}

func list(keys []string, limit int) string {
	if len(keys) <= limit {
		return fmt.Sprintf("%q", keys)
	}
	return fmt.Sprintf("%q and %d more, which %s lists", keys[:limit], len(keys)-limit, ReportFile)
}

// parts describes each kind of loss, with up to maxKeys keys.
func (l Loss) parts(maxKeys int) (parts []string) {
	for _, name := range slices.Sorted(maps.Keys(l.Keyspaces)) {
		k := l.Keyspaces[name]
		part := count(uint64(k.Values), "value")
		switch {
		case k.Values < 0:
			part = "an unknown number of values"
		case k.Values == 0:
			part = "metadata, but no value,"
		case len(k.Doubtful) > 0:
			part = "up to " + part
		}
		part += " in keyspace " + name
		if maxKeys > 0 && len(k.Keys) > 0 {
			part += ", probably with the keys " + list(k.Keys, maxKeys)
		}
		parts = append(parts, part)
	}
	if l.WholeKeyspaces {
		parts = append(parts, "possibly whole keyspaces")
	}
	if len(l.Unnamed) > 0 {
		part := count(uint64(len(l.Unnamed)), "value") + " of keyspaces whose names are lost"
		if maxKeys > 0 {
			part += ", with the keys " + list(l.Unnamed, maxKeys)
		}
		parts = append(parts, part)
	}
	if l.LogRecords > 0 {
		parts = append(parts, "an unknown number of writes and deletes in any keyspace ("+count(l.LogRecords, "commit")+" of the write-ahead log)")
	}
	if l.LogEnd {
		parts = append(parts, "an unknown number of the latest writes and deletes in any keyspace (the end of the write-ahead log)")
	}
	if parts == nil {
		return []string{"no data"}
	}
	return parts
}

func count(n uint64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
