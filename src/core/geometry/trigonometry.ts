/**
 * Deterministic sine, cosine and arcsine. Circle membership is evaluated when log entries are applied, so it must be
 * identical on all replicas, but the `Math` functions can differ between Node.js releases and processors. These use
 * only + − × ÷ √ and comparisons, which give the same bits everywhere. They evaluate Taylor series on ±π/4 and are
 * accurate to about one unit in the last place.
 */
const halfPi = Math.PI / 2
/** π/2 split into a high part, whose small multiples are exact, and the remainder. */
const halfPiHigh = 1.5707963267341256
const halfPiLow = 6.077100506506192e-11

// Taylor coefficients: ±1 / n!.
const c2 = -1 / 2
const c3 = -1 / 6
const c4 = 1 / 24
const c5 = 1 / 120
const c6 = -1 / 720
const c7 = -1 / 5040
const c8 = 1 / 40320
const c9 = 1 / 362880
const c10 = -1 / 3628800
const c11 = -1 / 39916800
const c12 = 1 / 479001600
const c13 = 1 / 6227020800
const c14 = -1 / 87178291200
const c15 = -1 / 1307674368000
const c16 = 1 / 20922789888000
const c17 = 1 / 355687428096000

function sineNearZero(x: number): number {
  const z = x * x
  return x + x * z * (c3 + z * (c5 + z * (c7 + z * (c9 + z * (c11 + z * (c13 + z * (c15 + z * c17)))))))
}

function cosineNearZero(x: number): number {
  const z = x * x
  return 1 + z * (c2 + z * (c4 + z * (c6 + z * (c8 + z * (c10 + z * (c12 + z * (c14 + z * c16)))))))
}

/** `x` is in radians and must be within a few turns of zero. */
export function sine(x: number): number {
  const quarter = Math.round(x / halfPi)
  const rest = x - quarter * halfPiHigh - quarter * halfPiLow
  switch (quarter & 3) {
    case 0:
      return sineNearZero(rest)
    case 1:
      return cosineNearZero(rest)
    case 2:
      return -sineNearZero(rest)
    default:
      return -cosineNearZero(rest)
  }
}

export function cosine(x: number): number {
  // sine(x + π/2) would lose small angles to rounding.
  const quarter = Math.round(x / halfPi)
  const rest = x - quarter * halfPiHigh - quarter * halfPiLow
  switch (quarter & 3) {
    case 0:
      return cosineNearZero(rest)
    case 1:
      return -sineNearZero(rest)
    case 2:
      return -cosineNearZero(rest)
    default:
      return sineNearZero(rest)
  }
}

/** `x` is in [0, 1]. A value that rounding pushed above 1 is treated as 1. */
export function arcsine(x: number): number {
  if (x >= 1) return halfPi
  if (x > 0.5) return halfPi - 2 * arcsine(Math.sqrt((1 - x) / 2))
  const square = x * x
  let y = x * (1 + (square / 6) * (1 + ((9 * square) / 20) * (1 + (25 * square) / 42)))
  // Each Newton iteration doubles the number of correct digits.
  for (let step = 0; step < 2; step++) y += (x - sineNearZero(y)) / cosineNearZero(y)
  return y
}
