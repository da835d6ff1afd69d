package folkmoot

import (
	"os"
	"regexp"
	"strconv"
	"testing"
)

func TestEachRowOfTheTableOfErrorsReachesAService(t *testing.T) {
	page := string(Must(os.ReadFile("../../docs/reference/errors.md")))
	rows := regexp.MustCompile("(?m)^[|]`(.+?)`[|](.*?)[|](.*?)[|]([0-9]*)").FindAllStringSubmatch(page, -1)
	Equal(t, len(rows) > 100, true)
	for _, row := range rows {
		code, retry, exit, status := Code(row[1]), row[2], row[3], row[4]
		t.Run(string(code), func(t *testing.T) {
			Equal(t, isCurable(code, false), retry == "new session")
			Equal(t, isCurable(code, true), retry != "" && retry != "later")
			if status == "" {
				return
			}
			m := newMock(t, 1)
			m.answersBeats.Store(true)
			result := m.set(background, "x")
			m.expect(1, `"x"`).reply(Must(strconv.Atoi(status)), refusal(code, retry == "later", exit == "4"))
			_, err := result(t)
			Is(t, err, code)
			Equal(t, isCurable(err, true), retry != "")
		})
	}
}
