package plan

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// maxHostListBytes limits the names in Push.Hosts, so that the record fits in one value.
const maxHostListBytes = 40 << 10

// A Stage is the number of hosts that run a push once the stage has started, including the
// hosts of earlier stages.
type Stage struct {
	N       int
	Percent bool
}

// ParseStages parses a list such as "1,25%,100%".
func ParseStages(text string) (stages []Stage, err error) {
	for item := range strings.SplitSeq(text, ",") {
		number, percent := strings.CutSuffix(strings.TrimSpace(item), "%")
		n, err := strconv.Atoi(number)
		if err != nil || n < 1 || percent && n > 100 {
			return nil, fmt.Errorf("%q is neither a number of hosts nor a percentage from 1%% to 100%%", item)
		}
		stages = append(stages, Stage{n, percent})
	}
	if stages[len(stages)-1] != (Stage{100, true}) {
		return nil, errors.New("the last stage must be 100%")
	}
	return stages, nil
}

// A Rollout assigns hosts to the stages of a push.
type Rollout struct {
	// Stages lists the hosts of each stage, including those of the earlier stages.
	Stages [][]string
}

// Describe names the hosts that the stage with index i adds.
func (r Rollout) Describe(i int) string {
	added := r.Stages[i]
	if i > 0 {
		added = added[len(r.Stages[i-1]):]
	}
	return fmt.Sprintf("stage %d of %d: %s", i+1, len(r.Stages), ListNames(added))
}

// NewRollout fills the stages with the online hosts, in the order given. Sizes refer to all
// hosts and are rounded up, and a stage that adds no host is dropped. The drained hosts, which
// must be online, are in no stage, and count only toward the majority.
//
// Completing the push releases it to the unreachable hosts as well. NewRollout therefore
// fails unless the online hosts are a majority, and can fill every stage but the last.
func NewRollout(stages []Stage, hosts []Host, drained []string) (Rollout, error) {
	var r Rollout
	majority := len(hosts)/2 + 1
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h Host) bool { return slices.Contains(drained, h.Name) })
	online, unreachable := SplitOnline(hosts)
	if len(online) == 0 && len(drained) > 0 {
		return r, fmt.Errorf("every reachable host is in maintenance: %s; end the maintenance of one, or push without --service", ListNames(drained))
	}
	if len(hosts) == 0 {
		return r, errors.New("no host syncs this directory; start 'meshkv files sync', or push without stages")
	}
	if len(encode(online)) > maxHostListBytes {
		return r, fmt.Errorf("the names of the %d hosts exceed the %d KiB that a staged push can list; push without stages", len(online), maxHostListBytes>>10)
	}
	needed, previous := majority-len(drained), 0
	for _, s := range stages {
		size := s.N
		if s.Percent {
			size = (len(hosts)*s.N + 99) / 100
		}
		if size < len(hosts) {
			needed = max(needed, size)
		}
		if size = min(size, len(online)); size > previous {
			r.Stages, previous = append(r.Stages, online[:size]), size
		}
	}
	if len(online) < needed {
		return r, fmt.Errorf("the stages need %d of the %d hosts, but these are unreachable: %s", needed, len(hosts), ListNames(unreachable))
	}
	return r, nil
}

// SplitOnline returns the names of the hosts that are online, and of the others.
func SplitOnline(hosts []Host) (online, unreachable []string) {
	for _, h := range hosts {
		if h.Online {
			online = append(online, h.Name)
		} else {
			unreachable = append(unreachable, h.Name)
		}
	}
	return online, unreachable
}

// Progress says how far some hosts are with a push. All of them run it if both lists are empty.
type Progress struct {
	Failed  []Host
	Pending []Host
}

// Assess returns the progress of the named hosts. A host without a report is pending.
func Assess(id string, names []string, hosts []Host) (p Progress) {
	byName := make(map[string]Host, len(hosts))
	for _, h := range hosts {
		byName[h.Name] = h
	}
	for _, name := range names {
		h := byName[name]
		switch h.Name = name; {
		case h.Failed && h.Skipped == id:
			p.Failed = append(p.Failed, h)
		case !h.Runs(id):
			p.Pending = append(p.Pending, h)
		}
	}
	return p
}

// AwaitsChunks reports whether a host lacks chunks of the push.
func (p Progress) AwaitsChunks(id string) bool {
	return slices.ContainsFunc(p.Pending, func(h Host) bool { return h.Skipped == id })
}

// ListNames joins the first few names, and counts the rest.
func ListNames(names []string) string {
	const limit = 10
	if len(names) > limit {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
	}
	return strings.Join(names, ", ")
}
