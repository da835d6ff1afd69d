package folkmoot

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
)

const (
	// samplesPerRange is the servers' limit.
	samplesPerRange = 64
	pointsMax       = 2048
	// A joined point has at most this share of all weight, which frees about half of the points.
	joinedShare = 1.0 / 512
	// sampleScale is the sum of the weights in the samples of a range.
	sampleScale = 1e9
)

// sampler summarises a member's load over the hashes of all its ranges, as the Rust client does. When it
// is full, it joins light neighbours: one gets the weight of both, with a probability in proportion to
// its own. So the weight of every range stays right on average, and a heavy key is never joined.
type sampler struct {
	points []keyPoint
	dice   rand.PCG
}

type keyPoint struct {
	hash uint64
	// weight includes the neighbours that the point stands for, and own does not.
	weight, own float64
}

type keySample struct {
	Hash   string `json:"hash"`
	Weight uint32 `json:"weight"`
	Before uint32 `json:"before"`
}

func (s *sampler) record(hash, cost uint64) {
	if len(s.points) >= pointsMax {
		s.joinNeighbours()
	}
	if cost > 0 {
		s.points = append(s.points, keyPoint{hash, float64(cost), float64(cost)})
	}
}

// samples returns the quantiles of a range, or none if it has too few points to describe it.
func (s *sampler) samples(first, last uint64) []keySample {
	s.sort()
	inside := slices.DeleteFunc(slices.Clone(s.points), func(p keyPoint) bool { return p.hash < first || p.hash > last })
	samples, total, sum := []keySample{}, totalWeight(inside), 0.0
	if total < totalWeight(s.points)*4*joinedShare {
		return samples
	}
	scaled := func(weight float64) uint32 { return uint32(weight / total * sampleScale) }
	for i, p := range inside {
		sum += p.weight
		if sum >= total/(samplesPerRange-1) || len(samples)+len(inside)-i <= samplesPerRange {
			samples = append(samples, keySample{fmt.Sprintf("%016x", p.hash), scaled(p.own), scaled(sum - p.own)})
			sum = 0
		}
	}
	return samples
}

// age reduces the weight of all earlier work, after a report.
func (s *sampler) age() {
	for i := range s.points {
		s.points[i].weight /= 4
		s.points[i].own /= 4
	}
	s.points = slices.DeleteFunc(s.points, func(p keyPoint) bool { return p.weight < 0.01 })
}

// sort leaves one point for each hash, in ascending order.
func (s *sampler) sort() {
	slices.SortFunc(s.points, func(a, b keyPoint) int { return cmp.Compare(a.hash, b.hash) })
	s.join(func(a, b keyPoint) (keyPoint, bool) {
		return keyPoint{a.hash, a.weight + b.weight, a.own + b.own}, a.hash == b.hash
	})
}

func (s *sampler) joinNeighbours() {
	if s.sort(); len(s.points) <= pointsMax/2 {
		return
	}
	limit, dice := totalWeight(s.points)*joinedShare, rand.New(&s.dice)
	s.join(func(a, b keyPoint) (keyPoint, bool) {
		sum := a.weight + b.weight
		if dice.Float64()*sum < b.weight {
			a = b
		}
		return keyPoint{a.hash, sum, a.own}, sum <= limit
	})
}

// join replaces each two neighbours for which the function returns true.
func (s *sampler) join(both func(a, b keyPoint) (keyPoint, bool)) {
	kept := s.points[:0]
	for _, p := range s.points {
		if last := len(kept) - 1; last >= 0 {
			if joined, ok := both(kept[last], p); ok {
				kept[last] = joined
				continue
			}
		}
		kept = append(kept, p)
	}
	s.points = kept
}

func totalWeight(points []keyPoint) (sum float64) {
	for _, p := range points {
		sum += p.weight
	}
	return sum
}
