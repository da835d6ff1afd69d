package folkmoot

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// ConfigFromEnvironment reads FOLKMOOT_ENDPOINTS, a list with commas, and FOLKMOOT_CA, FOLKMOOT_CERTIFICATE,
// FOLKMOOT_KEY and FOLKMOOT_TOKEN. The key's file can hold a token.
//
// Without endpoints, it takes all missing settings from the context file that FOLKMOOT_CONTEXT names, or else
// from the user's. With endpoints, it reads only a named file, and only if they use TLS and no variable has a
// credential.
func ConfigFromEnvironment() (Config, error) {
	own := settings{
		endpoints: os.Getenv("FOLKMOOT_ENDPOINTS"), ca: os.Getenv("FOLKMOOT_CA"),
		certificate: os.Getenv("FOLKMOOT_CERTIFICATE"), key: os.Getenv("FOLKMOOT_KEY"),
		token: strings.TrimSpace(os.Getenv("FOLKMOOT_TOKEN")),
	}
	file := os.Getenv("FOLKMOOT_CONTEXT")
	if own.endpoints != "" && (file == "" || own.key != "" || own.token != "" || strings.Contains(own.endpoints, "http://")) {
		return own.config()
	}
	if file == "" {
		directory := cmp.Or(os.Getenv("XDG_CONFIG_HOME"), os.Getenv("HOME")+"/.config")
		file = filepath.Join(directory, "folkmoot", "context.toml")
		if _, err := os.Stat(file); err != nil {
			return Config{}, ErrConfiguration.because(
				"FOLKMOOT_ENDPOINTS is not set, nor FOLKMOOT_CONTEXT: for `folkmoot dev --http`, set the first to http://127.0.0.1:7201")
		}
	}
	return own.completedBy(file)
}

// ConfigFromContext reads a context file, such as the context.toml of `folkmoot certificate client`. Its
// endpoints must serve HTTPS. If that has other ports, replace the result's Endpoints.
func ConfigFromContext(file string) (Config, error) { return settings{}.completedBy(file) }

type settings struct{ endpoints, ca, certificate, key, token string }

func (s settings) completedBy(file string) (Config, error) {
	values, err := readContext(file)
	if err != nil {
		return Config{}, err
	}
	path := func(key string) string {
		if values[key] == "" || filepath.IsAbs(values[key]) {
			return values[key]
		}
		return filepath.Join(filepath.Dir(file), values[key])
	}
	s.endpoints, s.ca = cmp.Or(s.endpoints, values["endpoints"]), cmp.Or(s.ca, path("ca"))
	if s.token == "" {
		s.certificate, s.key = cmp.Or(s.certificate, path("certificate")), cmp.Or(s.key, path("key"))
	}
	return s.config()
}

func (s settings) config() (config Config, err error) {
	config.Endpoints = strings.FieldsFunc(s.endpoints, func(r rune) bool { return r == ',' || r == ' ' })
	if token, _ := readToken(s.key); strings.HasPrefix(token, "folkmoot_") {
		config.TokenFile, s.certificate, s.key = s.key, "", ""
	} else {
		config.Token = s.token
	}
	config.TLS, err = ClusterTLS(s.ca, s.certificate, s.key)
	return config, err
}

func readText(file string) (string, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return "", ErrConfiguration.because("cannot read a file: %w", err)
	}
	return strings.TrimPrefix(string(content), "\uFEFF"), nil
}

// A context file needs only this part of TOML: keys with a string, or with a list of strings.
const (
	tomlGap    = `(?:\s|#.*\n)*`
	tomlString = `(?:"(?:[^"\\\n]|\\.)*"|'[^'\n]*')`
	tomlList   = `\[` + tomlGap + `(?:` + tomlString + tomlGap + `,` + tomlGap + `)*` + tomlString + `?` + tomlGap + `\]`
	tomlEntry  = `^["']?(endpoints|ca|certificate|key)["']?[ \t]*=[ \t]*(` + tomlString + `|` + tomlList + `)`
)

// readContext returns the values of a context file. It joins a list with commas.
func readContext(file string) (map[string]string, error) {
	text, err := readText(file)
	if err != nil {
		return nil, err
	}
	gap, entry, part := regexp.MustCompile("^"+tomlGap), regexp.MustCompile(tomlEntry+tomlGap), regexp.MustCompile(tomlString+"|#.*")
	text += "\n"
	values := map[string]string{}
	for at := len(gap.FindString(text)); at < len(text); {
		invalid := ErrConfiguration.because(
			"%s, line %d: write each of endpoints, ca, certificate and key once, with values in quotes", file, 1+strings.Count(text[:at], "\n"))
		match := entry.FindStringSubmatch(text[at:])
		if match == nil || values[match[1]] != "" {
			return nil, invalid
		}
		var items []string
		for _, item := range part.FindAllString(match[2], -1) {
			switch item[0] {
			case '\'':
				items = append(items, item[1:len(item)-1])
			case '"':
				if item, err = strconv.Unquote(item); err != nil {
					return nil, invalid
				}
				items = append(items, item)
			}
		}
		values[match[1]], at = strings.Join(items, ","), at+len(match[0])
	}
	for _, key := range []string{"endpoints", "ca", "key"} {
		if _, exists := values[key]; !exists {
			return nil, ErrConfiguration.because("%s lacks `%s`: add it", file, key)
		}
	}
	return values, nil
}
