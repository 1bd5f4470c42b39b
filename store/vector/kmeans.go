package vector

import (
	"context"
	"math"
	"math/rand/v2"
)

const (
	// samplePerList is how many points per centroid k-means is trained on.
	samplePerList = 16
	kmeansRounds  = 4
)

// kmeans returns k encoded centroids for a sample of points.
func kmeans(ctx context.Context, sample [][]float32, k int) ([][]byte, error) {
	centroids := seedCentroids(sample, k)
	width := len(sample[0])
	sums, counts := make([]float64, k*width), make([]int, k)
	for range kmeansRounds {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		clear(sums)
		clear(counts)
		for _, p := range sample {
			c := nearestOf(centroids, p)
			counts[c]++
			for i, f := range p {
				sums[c*width+i] += float64(f)
			}
		}
		for c, n := range counts {
			if n == 0 {
				continue
			}
			centroids[c] = centroids[c][:0]
			for _, sum := range sums[c*width:][:width] {
				centroids[c] = appendFloats(centroids[c], float32(sum/float64(n)))
			}
		}
	}
	return centroids, nil
}

// seedCentroids picks k points, each preferably far from those picked before it, as k-means++ does. The weight is the
// fourth power of the distance rather than the second, because distances differ little in many dimensions.
func seedCentroids(sample [][]float32, k int) (centroids [][]byte) {
	random := rand.New(rand.NewPCG(1, 2))
	weights := make([]float64, len(sample))
	for next := 0; len(centroids) < k; {
		c := appendFloats(nil, sample[next]...)
		total := 0.0
		for i, p := range sample {
			if d := float64(distance(p, c)); len(centroids) == 0 || d*d < weights[i] {
				weights[i] = d * d
			}
			total += weights[i]
		}
		centroids = append(centroids, c)
		left := random.Float64() * total
		for next = 0; next < len(sample)-1 && left >= weights[next]; next++ {
			left -= weights[next]
		}
	}
	return centroids
}

// nearestOf returns the index of the centroid that is nearest to a point.
func nearestOf(centroids [][]byte, point []float32) (nearest int) {
	least := float32(math.Inf(1))
	for i, c := range centroids {
		if d := distance(point, c); d < least {
			nearest, least = i, d
		}
	}
	return nearest
}
