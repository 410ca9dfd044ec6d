package containernet

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// A survey asks the hosts what a change would collide with, before anything is changed. The
// question and the answers are short-lived keys in HostsKeyspace, so a survey needs no quorum.
const (
	questionPrefix = "network/questions/" // precedes the survey's ID
	answerPrefix   = "network/answers/"   // precedes ID/HOST
	// surveyTimeout is how long a survey waits for the hosts.
	surveyTimeout = 5 * time.Second
	// surveyTTL removes the keys of a survey that was interrupted, and late answers.
	surveyTTL = 5 * time.Minute
)

type question struct {
	Network  string         `json:"network,omitempty"`  // the name that is about to be taken or freed
	Internal bool           `json:"internal,omitempty"` // as in Definition
	Ranges   []netip.Prefix `json:"ranges,omitempty"`   // in which addresses are about to be taken
	Hosts    []string       `json:"hosts,omitempty"`    // that should answer; default: all
}

func (q question) asks(host string) bool { return len(q.Hosts) == 0 || slices.Contains(q.Hosts, host) }

type answer struct {
	Host         string    `json:"host"`
	Uses         []Use     `json:"uses,omitempty"`
	Obstacle     string    `json:"obstacle,omitempty"` // why the host could not create the network
	SwarmHasName bool      `json:"swarm_has_name,omitempty"`
	Swarm        SwarmRole `json:"swarm,omitempty"`
	Stopped      []string  `json:"stopped,omitempty"` // the first few stopped containers of the network
}

// findings are the result of a survey.
type findings struct {
	answers []answer // sorted by host
	known   []Use    // the uses that need no answer, such as the addresses of the members
	silent  []string // the hosts that have not answered
	denied  bool     // the caller may not ask
	hasOwn  bool     // the host of the node that the caller uses has answered
}

// survey asks the live hosts of version 0.6 or later. It uses at most half of the time that ctx has left.
func survey(ctx context.Context, c client.Cluster, hosts []Host, q question) (f findings, err error) {
	members, err := c.Members(ctx)
	if err != nil {
		return f, fmt.Errorf("list members: %w", err)
	}
	awaited := slices.DeleteFunc(slices.Clone(hosts), func(h Host) bool {
		return h.Level < protocol.NetSurveys || statusOf(h, members).Agent != client.MemberAlive
	})
	if len(awaited) > 0 {
		if f.answers, err = collectAnswers(ctx, c, q, awaited); errors.Is(err, client.ErrDenied) {
			f.denied = true
		} else if err != nil {
			return f, fmt.Errorf("ask the hosts: %w", err)
		}
	}
	f.known, f.silent = memberUses(members, hosts), silentHosts(hosts, f.answers)
	f.hasOwn = slices.ContainsFunc(members, func(m client.Member) bool {
		return m.Self && slices.ContainsFunc(f.answers, func(a answer) bool { return a.Host == m.Name })
	})
	return f, nil
}

// uses returns the known uses, followed by those of all answers.
func (f findings) uses() []Use {
	uses := slices.Clone(f.known)
	for _, a := range f.answers {
		for _, u := range a.Uses {
			u.What += " of the host " + a.Host
			uses = append(uses, u)
		}
	}
	return uses
}

func silentHosts(hosts []Host, answers []answer) (names []string) {
	for _, h := range hosts {
		if !slices.ContainsFunc(answers, func(a answer) bool { return a.Host == h.Name }) {
			names = append(names, h.Name)
		}
	}
	return names
}

func collectAnswers(ctx context.Context, c client.Cluster, q question, awaited []Host) (answers []answer, err error) {
	ks, err := c.Keyspace(ctx, HostsKeyspace)
	if err != nil {
		return nil, err
	}
	id, timeout := rand.Text(), surveyTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	if err := putJSON(ctx, ks, questionPrefix+id, q, &client.PutOptions{TTL: surveyTTL}); err != nil {
		return nil, err
	}
	for start := time.Now(); len(silentHosts(awaited, answers)) > 0 && time.Since(start) < timeout; {
		if err := wait.Sleep(ctx, awaitInterval); err != nil {
			return nil, err
		}
		if answers, err = readAnswers(ctx, ks, id); err != nil {
			return nil, err
		}
	}
	_, _ = ks.Delete(ctx, questionPrefix+id, nil) // otherwise it expires, like the answers
	for _, a := range answers {
		_, _ = ks.Delete(ctx, answerPrefix+id+"/"+a.Host, nil)
	}
	return answers, nil
}

func readAnswers(ctx context.Context, ks client.Keyspace, id string) (answers []answer, err error) {
	for e, err := range ks.List(ctx, answerPrefix+id+"/", nil) {
		if err != nil {
			return nil, err
		}
		var a answer
		if json.Unmarshal(e.Value, &a) == nil {
			answers = append(answers, a)
		}
	}
	return answers, nil
}

func putJSON(ctx context.Context, ks client.Keyspace, key string, v any, o *client.PutOptions) error {
	value, err := json.Marshal(v)
	if err == nil {
		_, err = ks.Put(ctx, key, value, o)
	}
	return err
}

// answerSurveys answers each question once, until ctx is done.
func (d *daemon) answerSurveys(ctx context.Context) {
	asked := make(chan struct{}, 1)
	questions := client.NewMap(d.ks, questionPrefix, &client.MapOptions{OnChange: func(client.MapChange) { wait.Notify(asked) }})
	defer questions.Close()
	var answered map[string]bool
	repeat(ctx, asked, confirmInterval, func(ctx context.Context) (failed error) {
		before := answered
		answered = map[string]bool{}
		for _, e := range slices.Collect(questions.Range(questionPrefix)) {
			var q question
			var err error
			if !before[e.Key] && json.Unmarshal(e.Value, &q) == nil && q.asks(d.self().Name) {
				a := d.answer(ctx, q)
				err = putJSON(ctx, d.ks, answerPrefix+strings.TrimPrefix(e.Key, questionPrefix)+"/"+a.Host, a, &client.PutOptions{TTL: surveyTTL})
			}
			answered[e.Key], failed = err == nil, cmp.Or(failed, err)
		}
		return failed
	})
}

func (d *daemon) answer(ctx context.Context, q question) answer {
	self := d.self()
	a := answer{Host: self.Name}
	inventory, err := d.Runtime.Inventory(ctx)
	if err == nil && CheckName(q.Network) == nil {
		a.Stopped = inventory.stoppedOn(q.Network)
		a.Swarm, err = d.Runtime.SwarmRole(ctx)
		_, taken := d.Runtime.Inspect(ctx, self, Segment{Name: q.Network})
		err = cmp.Or(inventory.checkSwarm(q.Network, a.Swarm), err, taken, d.noteSwarm(ctx, inventory))
	}
	if q.Internal {
		err = cmp.Or(err, d.Bridge.CheckInternal())
	}
	if len(q.Ranges) > 0 {
		uses, failed := d.uses()
		a.Uses, err = summarize(append(self.Policy.relax(uses), inventory.Subnets...), q.Ranges), cmp.Or(err, failed)
	}
	if err != nil {
		a.Obstacle, a.SwarmHasName = fmt.Sprintf("%.*v", maxProblemLength, err), errors.Is(err, errSwarmName)
	}
	return a
}
