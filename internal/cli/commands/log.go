package commands

import (
	"github.com/meshkv/meshkv/internal/base/logqueue"
	"github.com/meshkv/meshkv/internal/cli/agent"
)

// queueStderr makes all further writes to a.stderr nonblocking, so that a stalled reader
// cannot stop a long-running command.
func (a *app) queueStderr() *logqueue.Writer {
	queue := logqueue.New(a.stderr)
	a.stderr = queue
	return queue
}

// queueLog prepares stderr for the log of a daemon, which must outlast a reader that stalls
// or exits. The argument is the value of --log-format.
func (a *app) queueLog(format string) *logqueue.Writer {
	a.signals.ignoreSIGPIPE()
	queue := a.queueStderr()
	if log, err := agent.NewLogger(queue, "warn", format); err == nil { // the command reports an invalid format
		queue.ReportTo(log)
	}
	return queue
}

// flushStderr waits briefly for the output that queueStderr has held back.
func (a *app) flushStderr() {
	if queue, ok := a.stderr.(*logqueue.Writer); ok {
		queue.Flush()
	}
}
