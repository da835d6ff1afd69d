package folkmoot

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"
)

func TestTheSamplerFindsQuantilesAndALateHeavyKey(t *testing.T) {
	const count, hot = 200_000, "5555555555555555"
	var s sampler
	var hashes []string
	for n := range count {
		hash := KeyHash(fmt.Append(nil, n))
		if n%10 == 0 && n >= count/2 {
			hash = math.MaxUint64 / 3
		} else if n%10 > 5 {
			hash = math.MaxUint64/2 + hash>>30
		}
		s.record(hash, 3)
		hashes = append(hashes, fmt.Sprintf("%016x", hash))
	}
	Equal(t, len(s.points) <= pointsMax, true)
	slices.Sort(hashes)
	samples, sum, isFound := s.samples(0, math.MaxUint64), 0.0, false
	Equal(t, len(samples), samplesPerRange)
	for _, sample := range samples {
		sum += float64(sample.Before+sample.Weight) / sampleScale
		upTo, _ := slices.BinarySearch(hashes, sample.Hash+"0")
		if exact := float64(upTo) / count; math.Abs(sum-exact) > 0.015 {
			t.Fatalf("the quantile of %s is %f, not %f", sample.Hash, sum, exact)
		}
		isFound = isFound || sample.Hash == hot && sample.Weight > 0.04*sampleScale
	}
	Equal(t, isFound, true)
	for range 12 {
		s.age()
	}
	Equal(t, len(s.points), 0)
}

func TestARateNeedsAWindowAndFallsToZero(t *testing.T) {
	var w costWindow
	start := time.Now()
	rate := func(seconds time.Duration) string { return fmt.Sprint(w.rate(start.Add(seconds * time.Second))) }
	Equal(t, rate(0), "0 false")
	w.add(70)
	Equal(t, rate(2), "0 false")
	Equal(t, rate(7), "10 true")
	w.add(1)
	Equal(t, rate(12), "1 true")
	Equal(t, rate(17), "0 true")
}
