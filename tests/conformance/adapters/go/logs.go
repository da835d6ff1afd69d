package main

import (
	"log"
	"log/slog"
	"os"
	"strings"
)

// logEvents writes each line of a text handler as an event.
type logEvents struct{}

func (logEvents) Write(line []byte) (int, error) {
	_, rest, _ := strings.Cut(strings.TrimSpace(string(line)), "level=")
	level, message, _ := strings.Cut(rest, " ")
	names := map[string]string{"WARN": "warning", "ERROR": "error"}
	write(fields{"event": "log", "level": names[level], "message": message})
	return len(line), nil
}

// reportLogs replaces the default logger. So the suite sees the lines of a program that configures none.
func reportLogs() {
	slog.SetDefault(slog.New(slog.NewTextHandler(logEvents{}, &slog.HandlerOptions{Level: slog.LevelWarn})))
	// SetDefault has redirected the adapter's own failures too.
	log.SetOutput(os.Stderr)
}
