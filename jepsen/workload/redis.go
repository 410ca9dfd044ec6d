//go:build linux

package workload

import (
	"errors"
	"fmt"
	"strings"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/history"
)

// redisClients holds a Redis client for each node.
type redisClients map[Node]*goredis.Client

func (s *Site) redisClients() redisClients {
	logging.Disable() // go-redis would log every failed dial; the history has the errors
	all := make(redisClients)
	for _, n := range s.Nodes {
		all[n] = inLab(n).Redis()
	}
	return all
}

func (all redisClients) close() {
	for _, c := range all {
		c.Close()
	}
}

// A redisCommand is a command's name and arguments, separated by spaces.
type redisCommand string

func (c redisCommand) args() (args []any) {
	for word := range strings.FieldsSeq(string(c)) {
		args = append(args, word)
	}
	return args
}

// redisNil stands for a null reply in the history.
const redisNil = "nil"

// redisText formats a reply for the history. It joins the items of an array with commas.
func redisText(reply any, err error) (string, error) {
	if errors.Is(err, goredis.Nil) || reply == nil && err == nil {
		return redisNil, nil
	}
	items, ok := reply.([]any)
	if !ok {
		return fmt.Sprint(reply), err
	}
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i], _ = redisText(item, nil)
	}
	return strings.Join(texts, ","), err
}

// redisOutcome classifies the error of a Redis write. Clients repeat a command after the
// errors that count as history.Failed, so the command must have had no effect.
func redisOutcome(err error) history.Outcome {
	if err == nil {
		return history.OK
	}
	if errors.Is(err, client.ErrUnavailable) || errors.Is(err, goredis.TxFailedErr) || errors.As(err, new(noEffect)) {
		return history.Failed
	}
	for _, code := range [...]string{"LOADING", "TRYAGAIN", "CLUSTERDOWN"} {
		if goredis.HasErrorPrefix(err, code) {
			return history.Failed
		}
	}
	return history.Unknown
}
