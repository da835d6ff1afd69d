package folkmoot

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
)

// Logs collects the lines of a client's logger.
type Logs struct {
	mu    sync.Mutex
	lines []string
}

// LogsOf sets the logger of a configuration.
func LogsOf(config *Config) *Logs {
	logs := new(Logs)
	config.Logger = slog.New(slog.NewTextHandler(logs, nil))
	return logs
}

func (l *Logs) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(line))
	return len(line), nil
}

// Count returns the number of lines that contain all these texts.
func (l *Logs) Count(texts ...string) (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range l.lines {
		hasAll := true
		for _, text := range texts {
			hasAll = hasAll && strings.Contains(line, text)
		}
		if hasAll {
			count++
		}
	}
	return count
}

// Await waits for a line that contains all these texts.
func (l *Logs) Await(t *testing.T, texts ...string) {
	t.Helper()
	Eventually(t, strings.Join(texts, " "), func() bool { return l.Count(texts...) > 0 })
}

func newLoggingMock(t *testing.T, servers int, changes ...func(*Client)) (m *mock, logs *Logs) {
	m = newMock(t, servers, append(changes, func(c *Client) { logs = LogsOf(&c.config) })...)
	return m, logs
}
