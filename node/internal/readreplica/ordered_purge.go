package readreplica

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// Purge makes the ordered replica of a keyspace discard its history before the given revision, in
// memory and in its file. It does not block, and returns an error until that is done. It also does
// so while the node has data of an earlier keyspace with that name.
func (o *OrderedReplicas) Purge(name string, revision uint64) error {
	r, _ := o.kept.Load(name)
	if r == nil {
		for _, file := range [...]string{name, name + tempSuffix} {
			if _, err := os.Stat(filepath.Join(o.cfg.Dir, file)); o.cfg.Dir != "" && err == nil {
				return errors.New("the node has yet to load or delete the file of an ordered replica")
			}
		}
		return nil
	}
	if e, _ := o.cfg.Strong.Entry(name); e.Keyspace.Removed || r.history != fmt.Sprint(uint64(o.cfg.Mirrors.History(e))) {
		return errors.New("the node has yet to delete an obsolete ordered replica")
	}
	data := r.data.Load()
	if data == nil || data.Revision() < revision {
		return errors.New("the ordered replica has not caught up")
	}
	data.Observe(0, revision)
	f := r.file.Load()
	if f == nil {
		return nil
	}
	if oldest := f.oldest.Load(); oldest == nil || *oldest < revision {
		if stop := f.stopAppending.Load(); stop != nil {
			(*stop)()
		}
		return errors.New("the ordered replica is rewriting its file")
	}
	return nil
}
