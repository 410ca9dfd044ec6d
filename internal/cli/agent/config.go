package agent

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A Config tracks the settings that an agent runs with and the file they came from, so
// that the file can be reloaded. It implements node.Agent, which exposes settings, log
// and reload through the API. It is safe for concurrent use.
type Config struct {
	path         string          // configuration file; empty if there is none
	overridden   map[string]bool // settings from the command line or environment, which override the file
	level        *slog.LevelVar  // current log level
	tail         *logTail        // most recent log output
	log          *slog.Logger
	setMaxMemory func(memory int64) // applies a new memory limit to the node

	mu           sync.Mutex        // protects setMaxMemory and the fields below, and serializes reloads
	current      map[string]string // value in effect for each setting, by name
	serviceFiles []string          // the paths in effect
	// reloadServices applies service files to the node. It is nil until the agent has started.
	reloadServices func(paths []string) (changed bool, warnings []string, err error)
}

func newConfig(path string) *Config {
	return &Config{
		path: path, overridden: make(map[string]bool), current: make(map[string]string), level: new(slog.LevelVar),
		tail: &logTail{}, log: slog.New(slog.DiscardHandler), setMaxMemory: func(int64) {},
	}
}

// LoadConfig applies the TOML file at path to those flags that are not set yet. The
// flags must include those of [Settings.AddFlags]. An empty path means that there is no
// file.
func LoadConfig(path string, flags *pflag.FlagSet) (*Config, error) {
	c := newConfig(path)
	flags.Visit(func(f *pflag.Flag) { c.overridden[f.Name] = true })
	if path != "" {
		if err := cmp.Or(ApplyConfigFile(path, flags)...); err != nil {
			return nil, err
		}
	}
	flags.VisitAll(func(f *pflag.Flag) { c.current[f.Name] = f.Value.String() })
	return c, nil
}

// reloadFile reads the configuration file and the service files again. It applies the
// services, the log level and the memory limit immediately, and reports other changed
// settings as requiring a restart. An invalid file changes nothing.
func (c *Config) reloadFile() (done client.Reloaded, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.path == "" && len(c.serviceFiles) == 0 {
		c.log.Warn("nothing to reload: the agent has no --config file and no --service-files")
		return done, fmt.Errorf("%w: the agent has no --config file and no --service-files to reload; use --log-level to set its log level", client.ErrBadRequest)
	}
	var s Settings
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	s.AddFlags(flags)
	flags.VisitAll(func(f *pflag.Flag) { f.Changed = c.overridden[f.Name] })
	if c.path != "" {
		err = cmp.Or(ApplyConfigFile(c.path, flags)...)
	}
	fixed := func(name string) bool { return c.path == "" || c.overridden[name] }
	level := c.level.Level()
	if err == nil && !fixed("log-level") {
		level, err = parseLevel(s.LogLevel)
	}
	var memory int64
	if err == nil {
		memory, err = parseMaxMemory(s.MaxMemory)
	}
	if fixed("service-files") {
		s.ServiceFiles = c.serviceFiles
	}
	var servicesChanged bool
	var warnings []string
	if err == nil && c.reloadServices != nil {
		servicesChanged, warnings, err = c.reloadServices(s.ServiceFiles)
	}
	if err != nil {
		c.log.Error("not reloaded; the settings are unchanged", "err", err)
		return done, fmt.Errorf("%w: not reloaded; the settings are unchanged: %v", client.ErrBadRequest, err) // not %w: the class of a cause would change the error code
	}
	s.DataDir = c.current["data-dir"]
	for _, warning := range exposedSecrets(c.path, &s) {
		c.log.Warn(warning)
	}
	done = client.Reloaded{LogLevel: levelName(level), Changed: []string{}, Restart: []string{}, Warnings: warnings}
	flags.VisitAll(func(f *pflag.Flag) {
		switch {
		case fixed(f.Name) || f.Value.String() == c.current[f.Name]:
		case f.Name == "service-files" && c.reloadServices != nil:
			servicesChanged, c.serviceFiles = true, s.ServiceFiles
			c.current[f.Name] = f.Value.String()
		case f.Name == "log-level":
			done.Changed = append(done.Changed, f.Name)
			c.current[f.Name] = f.Value.String()
		case f.Name == "max-memory":
			done.Changed = append(done.Changed, f.Name)
			c.current[f.Name] = f.Value.String()
			c.setMaxMemory(memory)
		default:
			done.Restart = append(done.Restart, f.Name)
		}
	})
	if servicesChanged {
		done.Changed = append(done.Changed, "service-files")
	}
	before := c.level.Level()
	// Choose a level for the reload message that is visible under the old or the new log
	// level. The level is never lower than info.
	visible := max(slog.LevelInfo, min(before, level))
	c.level.Set(min(before, level))
	defer c.level.Set(level)
	c.log.Log(context.Background(), visible, "reloaded", "config", c.path, "changed", strings.Join(done.Changed, ","), "log_level", level, "log_level_before", before)
	if len(done.Restart) > 0 {
		c.log.Log(context.Background(), max(slog.LevelWarn, visible), "changed settings require a restart", "settings", strings.Join(done.Restart, ","))
	}
	return done, nil
}

// reloadOn reloads the file for each value from trigger, until ctx is done.
func (c *Config) reloadOn(ctx context.Context, trigger <-chan os.Signal) {
	for {
		select {
		case <-trigger:
			_, _ = c.reloadFile() // reloadFile logs its result
		case <-ctx.Done():
			return
		}
	}
}

// Reload implements node.Agent. It sets the log level if logLevel is not empty, and
// otherwise reloads the file.
func (c *Config) Reload(logLevel string) (client.Reloaded, error) {
	if logLevel == "" {
		return c.reloadFile()
	}
	level, err := parseLevel(logLevel)
	if err != nil {
		return client.Reloaded{}, fmt.Errorf("%w: %w", client.ErrBadRequest, err)
	}
	c.level.Set(level)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current["log-level"] = levelName(level)
	return client.Reloaded{LogLevel: levelName(level), Changed: []string{"log-level"}, Restart: []string{}}, nil
}

// onMaxMemory registers the function that applies a reloaded memory limit to the
// running node.
func (c *Config) onMaxMemory(set func(memory int64)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.setMaxMemory = set
}

// onServiceFiles registers the service files that the agent has loaded, and the function that
// reloads them.
func (c *Config) onServiceFiles(paths []string, reload func(paths []string) (changed bool, warnings []string, err error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.serviceFiles, c.reloadServices = paths, reload
}

// Settings implements node.Agent. It returns the settings in effect as TOML, with
// tokens redacted.
func (c *Config) Settings() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	var b bytes.Buffer
	for _, name := range slices.Sorted(maps.Keys(c.current)) {
		if IsSetting(name) {
			fmt.Fprintf(&b, "%s = %s\n", name, tomlValue(c.current[name]))
		}
	}
	return display.RedactTokens(b.Bytes())
}

// Log implements node.Agent. It returns the most recent log lines, with tokens
// redacted.
func (c *Config) Log() []byte { return display.RedactTokens(c.tail.bytes()) }

// logTo returns a writer that writes to out and also to the log tail.
func (c *Config) logTo(out io.Writer) io.Writer { return io.MultiWriter(c.tail, out) }
