import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { cgroupCpuPercent, cgroupMemoryBytes } from '../../src/server/cgroup.ts'

function limitOf(
  groups: string,
  files: Record<string, string | number>,
  readLimit = cgroupMemoryBytes,
): number | undefined {
  return readLimit(path => {
    if (path === '/proc/self/cgroup') return `${groups}\n`
    const text = files[path.replace('/sys/fs/cgroup/', '')]
    return text === undefined ? '' : `${text}\n`
  })
}

describe('the CPU quota of a cgroup', () => {
  it('is the lowest one in either version, if there is any', () => {
    const files = {
      'a/cpu.max': '25000 50000',
      'a/b/cpu.max': '200000 100000',
      'c/cpu.max': 'max 100000',
      'cpu/cpu.cfs_quota_us': -1,
      'cpu/cpu.cfs_period_us': 100_000,
      'cpu/a/cpu.cfs_quota_us': 25_000,
      'cpu/a/cpu.cfs_period_us': 100_000,
    }
    const groups = ['0::/a/b', '3:cpuset:/\n2:cpu,cpuacct:/a', '0::/c', '2:cpu:/', '']
    assert.deepEqual(
      groups.map(each => limitOf(each, files, cgroupCpuPercent)),
      [50, 25, undefined, undefined, undefined],
    )
  })
})

describe('the memory limit of a cgroup', () => {
  it('is the lowest one of the group and its ancestors', () => {
    const files = {
      'a/memory.max': 500,
      'a/b/memory.max': 'max',
      'a/b/c:d/memory.max': 900,
      'x/memory.max': 1,
    }
    assert.equal(limitOf('0::/a/b/c:d', files), 500)
    assert.equal(limitOf('0::/a/b/c:d', { ...files, 'a/b/c:d/memory.max': 300 }), 300)
    assert.equal(limitOf('0::/a/b', { ...files, 'a/memory.high': 400, 'a/b/memory.low': 100 }), 400)
  })

  it('is the hard limit in version 1, not the reservation', () => {
    const files = { 'memory/a/memory.limit_in_bytes': 900, 'memory/a/memory.soft_limit_in_bytes': 100 }
    for (const groups of ['4:memory:/a', '0::/other\n5:pids:/b\n4:cpu,memory:/a/child'])
      assert.equal(limitOf(groups, files), 900)
  })

  it('is found in a container that sees only its own group', () => {
    assert.equal(limitOf('0::/', { 'memory.max': 700 }), 700)
    const files = { 'memory/memory.limit_in_bytes': 700 }
    assert.equal(limitOf('4:memory:/docker/1f', files), 700)
    const stat = 'cache 0\nhierarchical_memory_limit 600\nhierarchical_memsw_limit 5'
    assert.equal(limitOf('4:memory:/docker/1f', { ...files, 'memory/memory.stat': stat }), 600)
  })

  it('is absent without a limit or without cgroups', () => {
    assert.equal(limitOf('0::/a', { 'a/memory.max': 'max' }), undefined)
    assert.equal(limitOf('', {}), undefined)
  })
})
