//! The few fields of Pachyderm's file system that the agent needs to list projects and repos.

use muster_pachyderm::pfs_v2::Project;
use prost::Message;
use tonic::Status;

use super::ResourcePath;
use super::grpc::Connection;

#[derive(Clone, Message)]
struct ProjectInfo {
    #[prost(message, optional, tag = "1")]
    project: Option<Project>,
}

#[derive(Clone, Message)]
struct ListRepoRequest {
    #[prost(string, tag = "1")]
    kind: String,
}

#[derive(Clone, Message)]
struct RepoInfo {
    #[prost(message, optional, tag = "1")]
    repo: Option<Repo>,
}

#[derive(Clone, Message)]
struct Repo {
    #[prost(string, tag = "1")]
    name: String,
    /// Absent before version 2.5.
    #[prost(message, optional, tag = "3")]
    project: Option<Project>,
}

pub(super) async fn projects(pachd: &Connection) -> Result<Vec<ResourcePath>, Status> {
    let found: Vec<ProjectInfo> = pachd.list("/pfs_v2.API/ListProject", ()).await?;
    Ok(found.into_iter().filter_map(|info| Some((info.project?.name, String::new()))).collect())
}

/// The other types of repos have the roles of the repo with the same name.
pub(super) async fn repos(pachd: &Connection) -> Result<Vec<ResourcePath>, Status> {
    let request = ListRepoRequest { kind: "user".to_owned() };
    let found: Vec<RepoInfo> = pachd.list("/pfs_v2.API/ListRepo", request).await?;
    let repos = found.into_iter().filter_map(|info| info.repo);
    Ok(repos.map(|repo| (repo.project.unwrap_or_default().name, repo.name)).collect())
}
