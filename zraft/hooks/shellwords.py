"""The path by which a running node of 0.17 or earlier imports `zraft.job.shellwords`, after an upgrade."""

from zraft.job.shellwords import *
