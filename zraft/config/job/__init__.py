"""The job as part of the configuration; `zraft.job` has the overview, from the flags to the running job.

* `definition`: what a job is, and its conversion from and to the section ``hooks``.
* `edit`: what the flags of a command change in a job.
* `managed`: the two hooks that a managed service stands for.
* `hook_list` writes a job into the text of a file, and `job_record` keeps the PATH with which it was given.
"""
