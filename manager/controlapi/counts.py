"""Numbers of a service's tasks for `docker service ls`: running, requested, and completed. Pure."""

from collections.abc import Sequence

from api.types.objects import Service, Task, TaskCounts, TaskState


def count_tasks(service: Service, tasks: Sequence[Task]) -> TaskCounts:
    """`tasks`: all of the service; a job's earlier iterations don't count."""
    mode = service.spec.mode
    present = [task for task in tasks if service.job is None or task.job_iteration == service.job.iteration]
    running = sum(task.status.state is TaskState.RUNNING and not task.unreachable for task in present)
    if service.stopped_at:
        return TaskCounts(running, 0, 0)
    if not mode.is_job:
        replicas = mode.replicated.replicas if mode.replicated is not None else None
        wanted = sum(task.desired_state is TaskState.RUNNING and task.wanted for task in present)
        run = service.schedule.run if service.schedule is not None else None
        if run is not None and not run.finished_at:
            replicas = run.tasks
        return TaskCounts(running, wanted if mode.on_each_node else 1 if replicas is None else replicas, 0)
    newest = {task.slot or task.node_id: task for task in sorted(present, key=lambda task: task.meta.created_at)}
    done = sum(task.status.state is TaskState.COMPLETE for task in newest.values())
    if mode.replicated_job is not None:
        return TaskCounts(running, mode.replicated_job.max_concurrent or 0, done)
    left = [task for task in newest.values() if task.status.state is not TaskState.COMPLETE]
    return TaskCounts(running, sum(task.wanted for task in left), done)
